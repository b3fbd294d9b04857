import { parseComposeDurationNs, parseNanoCpus, parseSizeBytes } from '../../../core/units.ts';
import type { Problem } from './stack-error.ts';
import { type MapNode, map, nearestTo, type TreeNode, type TreePath, textOf } from './tree.ts';

/** Callback that collects the errors in a Compose file. */
export type Report = (problem: Problem) => void;

/**
 * Typed reader for one mapping of a Compose file. The reader tracks which fields were read, so
 * {@link Section.unread} can list the unsupported fields. An invalid value is reported and treated
 * as absent.
 */
export class Section {
  readonly path: TreePath;
  readonly node: MapNode;
  readonly #report: Report;
  readonly #read = new Set<string>(); // The set of read field names is BOUNDED by the supported Compose fields.
  readonly #inner: Section[] = []; // The list of nested sections is BOUNDED by the Compose file's size.
  readonly #warnings: Problem[] = []; // The list of warnings is BOUNDED by the section's size.

  constructor(node: MapNode, path: TreePath, report: Report) {
    this.node = node;
    this.path = path;
    this.#report = report;
  }

  has(key: string): boolean {
    const value = this.node.entries.get(key);
    return value !== undefined && !(value.kind === 'scalar' && value.value === null);
  }

  /** Reports an error at a field's line, or at the enclosing section if the field is absent. */
  fail(key: string, message: string): void {
    this.#report(this.#problem([key], message));
  }

  /** Reports an error at the line of an item of a Compose list. */
  failItem(key: string, index: number, message: string): void {
    this.#report(this.#problem([key, index], message));
  }

  /** Records a warning about a Compose field, or about a value below the field. */
  warn(steps: TreePath, message: string): void {
    this.#warnings.push(this.#problem(steps, message));
  }

  /** Marks a Compose field as handled, and warns that the field has no effect. */
  ignore(key: string, reason: string): void {
    this.skip(key);
    this.warn([key], `is not honoured: ${reason}`);
  }

  /** Lists the recorded warnings, including those of nested sections. */
  warnings(): Problem[] {
    return [...this.#warnings, ...this.#inner.flatMap((section) => section.warnings())];
  }

  /** Reports an error about a whole section of the Compose file, such as a service. */
  failWhole(message: string): void {
    this.#report({ place: this.node.place, path: this.path, message });
  }

  text(key: string): string | undefined {
    return textOf(this.#take(key));
  }

  flag(key: string): boolean | undefined {
    const text = this.text(key);
    if (text === undefined || text === 'true' || text === 'false') {
      return text === undefined ? undefined : text === 'true';
    }
    this.fail(key, `${JSON.stringify(text)} is not a boolean: expected true or false`);
    return undefined;
  }

  integer(key: string, min: number, max: number = Number.MAX_SAFE_INTEGER): number | undefined {
    return this.#number(
      key,
      (value) => Number.isSafeInteger(value) && value >= min && value <= max,
      {
        expected: `a whole number of ${min} or more${max === Number.MAX_SAFE_INTEGER ? '' : `, ${max} at most`}`,
      },
    );
  }

  /** Reads a Compose field that holds a ratio from 0 to 1. */
  ratio(key: string): number | undefined {
    return this.#number(key, (value) => value >= 0 && value <= 1, {
      expected: 'a number from 0 to 1',
    });
  }

  /** Reads a duration such as `1m30s` and returns nanoseconds. */
  duration(key: string): number | undefined {
    return this.#parsed(key, parseComposeDurationNs, 'a duration such as 10s or 1m30s');
  }

  /** Reads a size such as `512m` and returns bytes. */
  size(key: string): number | undefined {
    return this.#parsed(key, parseSizeBytes, 'a size such as 512m or 1g');
  }

  /** Reads a CPU count such as `0.5` and returns billionths of a CPU. */
  cpus(key: string): number | undefined {
    return this.#parsed(key, parseNanoCpus, 'a number of processors such as 0.5');
  }

  /** Reads a Compose field that must be one of the given strings. */
  choice<T extends string>(
    key: string,
    choices: readonly T[],
    spelling?: 'any-case',
  ): T | undefined {
    const text = this.text(key);
    const found = choices.find(
      (choice) => choice === (spelling === 'any-case' ? text?.toLowerCase() : text),
    );
    if (text !== undefined && found === undefined) {
      this.fail(key, `expected ${choices.join(', ')}, not ${JSON.stringify(text)}`);
    }
    return found;
  }

  /** Reads a list of strings. An absent field is an empty list. */
  texts(key: string): string[] {
    return this.items(key).flatMap((item) => textOf(item) ?? []);
  }

  /** Parses a string or a list of strings. Reports an item's RangeError at its line. */
  parsedItems<T>(key: string, parse: (text: string) => T): T[] {
    const value = this.#take(key);
    if (value === undefined || !this.has(key)) return [];
    return (value.kind === 'list' ? value.items : [value]).flatMap((item, index) => {
      const steps = value.kind === 'list' ? [key, index] : [key];
      const text = textOf(item);
      try {
        if (text === undefined) throw new RangeError('expected a string or a list of strings');
        return [parse(text)];
      } catch (error) {
        if (!(error instanceof RangeError)) throw error;
        this.#report(this.#problem(steps, error.message.replace(/^Cannot/, 'cannot')));
        return [];
      }
    });
  }

  /**
   * Parses a string or a list of strings as a whole. Reports a RangeError at the line of the first
   * item that makes the list invalid, and skips that item.
   */
  parsedList<T>(key: string, parse: (texts: readonly string[]) => readonly T[]): readonly T[] {
    const texts = new Set<string>(); // The set is BOUNDED by the Compose file's size.
    const results = this.parsedItems(key, (text) => {
      const result = parse([...texts, text]);
      texts.add(text);
      return result;
    });
    return results.at(-1) ?? [];
  }

  items(key: string): readonly TreeNode[] {
    const value = this.#take(key);
    return value?.kind === 'list' ? value.items : [];
  }

  /** Reads a mapping of strings. A null value becomes the empty string. */
  pairs(key: string): Record<string, string> {
    const value = this.#take(key);
    if (value?.kind !== 'map') return {};
    return Object.fromEntries([...value.entries].map(([name, node]) => [name, textOf(node) ?? '']));
  }

  /** Returns a reader for a nested section, or undefined if the field holds no mapping. */
  section(key: string): Section | undefined {
    const value = this.#take(key);
    return value?.kind === 'map' ? this.#enter(value, [key]) : undefined;
  }

  /** Returns a reader for each mapping in a Compose list, such as `ports`. */
  sections(key: string): Section[] {
    return this.items(key).flatMap((item, index) =>
      item.kind === 'map' ? this.#enter(item, [key, index]) : [],
    );
  }

  /** Returns the name and a reader for each entry of a mapping. A null entry reads as empty. */
  named(key: string): [name: string, section: Section][] {
    const value = this.#take(key);
    if (value?.kind !== 'map') return [];
    return [...value.entries].map(([name, node]) => {
      const inner = node.kind === 'map' ? node : map([], node.place);
      return [name, this.#enter(inner, [key, name])];
    });
  }

  /** Marks a Compose field as handled, so that it causes no warning about an unsupported field. */
  skip(key: string): void {
    this.#read.add(key);
  }

  /** Lists the fields that match `pattern` and were never read, also in nested sections. */
  unread(pattern: RegExp): Problem[] {
    const own = [...this.node.entries]
      .filter(([key]) => !this.#read.has(key) && pattern.test(key))
      .map(([key, { place }]) => ({ place, path: [...this.path, key], message: '' }));
    return [...own, ...this.#inner.flatMap((section) => section.unread(pattern))];
  }

  #problem(steps: TreePath, message: string): Problem {
    return { place: nearestTo(this.node, steps).place, path: [...this.path, ...steps], message };
  }

  #take(key: string): TreeNode | undefined {
    this.#read.add(key);
    return this.node.entries.get(key);
  }

  #enter(node: MapNode, steps: TreePath): Section {
    const section = new Section(node, [...this.path, ...steps], this.#report);
    this.#inner.push(section);
    return section;
  }

  #number(
    key: string,
    isRight: (value: number) => boolean,
    { expected }: { readonly expected: string },
  ): number | undefined {
    const read = (text: string) => {
      const value = /^[-+]?[\d.]+(e[-+]?\d+)?$/i.test(text) ? Number(text) : Number.NaN;
      return isRight(value) ? value : undefined;
    };
    return this.#parsed(key, read, expected);
  }

  #parsed<T>(key: string, parse: (text: string) => T | undefined, expected: string): T | undefined {
    const text = this.text(key);
    if (text === undefined) return undefined;
    const value = parse(text);
    if (value === undefined) this.fail(key, `${JSON.stringify(text)} is not ${expected}`);
    return value;
  }
}
