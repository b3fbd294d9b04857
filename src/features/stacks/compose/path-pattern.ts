import type { TreePath } from './tree.ts';

/** Parsed pattern of field paths. `*` matches any mapping key, and `[]` any list index. */
export type PathPattern = readonly string[];

/** Parses a pattern for Compose field paths, such as `services.*.ports.[].target`. */
export function pathPattern(text: string): PathPattern {
  return text.split('.');
}

/** Checks whether the path of a Compose field matches a pattern such as `services.*.ports.[]`. */
export function matchesPath(pattern: PathPattern, path: TreePath): boolean {
  return (
    pattern.length === path.length &&
    pattern.every((step, index) => {
      const given = path[index];
      if (step === '*') return typeof given === 'string';
      return step === '[]' ? typeof given === 'number' : step === given;
    })
  );
}

/** Table keyed by path patterns, such as `services.*.build`. The first match wins. */
export class PathTable<T> {
  /** Patterns by length, so that a lookup tests few. BOUNDED by the constructor's argument. */
  readonly #byLength = new Map<number, (readonly [PathPattern, T])[]>();

  constructor(rows: readonly (readonly [pattern: string, value: T])[]) {
    for (const [text, value] of rows) {
      const pattern = pathPattern(text);
      const same = this.#byLength.get(pattern.length);
      if (same === undefined) this.#byLength.set(pattern.length, [[pattern, value]]);
      else same.push([pattern, value]);
    }
  }

  find(path: TreePath): T | undefined {
    return this.#byLength.get(path.length)?.find(([pattern]) => matchesPath(pattern, path))?.[1];
  }
}
