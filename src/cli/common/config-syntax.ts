import {
  type Document,
  isAlias,
  isMap,
  isNode,
  isScalar,
  isSeq,
  LineCounter,
  parseDocument,
  visit,
} from 'yaml';
import { refused } from './cli-error.ts';
import type { ConfigFile } from './config-file.ts';

/** Value of a setting. Every scalar is text, so `off`, `1.10` and `0123` stay as written. */
export type ConfigValue =
  | { readonly kind: 'text'; readonly text: string }
  /** A missing value, `null` or `~`. */
  | { readonly kind: 'empty' }
  | { readonly kind: 'list'; readonly items: readonly ConfigValue[] }
  | { readonly kind: 'map'; readonly entries: readonly (readonly [ConfigValue, ConfigValue])[] }
  /** A list or map inside a list or map. No setting takes one. */
  | { readonly kind: 'nested' };

/** One top-level key of the configuration file. */
export interface ConfigEntry {
  readonly name: string;
  readonly value: ConfigValue;
  /** File and line, as `path:line`. */
  readonly place: string;
}

/** Advice for values that YAML reads as a list or a map. */
const QUOTE_ADVICE = 'put quotes around a value such as "[::]:2377" or "fd00::"';

/** Pattern of YAML's spellings of null (YAML 1.2.2, section 10.3.2). */
const NULL = /^(~|null|Null|NULL|)$/;

/** @throws {CliError} if the file is not one YAML map with distinct keys */
export function parseConfig({ path, text }: ConfigFile): readonly ConfigEntry[] {
  const lineCounter = new LineCounter();
  const document = parseDocument(text, { schema: 'failsafe', prettyErrors: false, lineCounter });
  const lineAt = (offset: number): number => lineCounter.linePos(offset).line;
  const fail = (offset: number, reason: string): never => {
    const line = lineAt(offset);
    const source = JSON.stringify(text.split('\n')[line - 1]?.trim() ?? '');
    throw refused(`${path}:${line}: Cannot read ${source}: ${reason}`);
  };
  const [error] = [...document.errors, ...document.warnings];
  if (error !== undefined) fail(error.pos[0], explain(error));
  visit(document, {
    Alias: (_, alias) => {
      if (alias.resolve(document) !== undefined) return;
      fail(alias.range?.[0] ?? 0, `expected an earlier anchor &${alias.source}`);
    },
  });
  const { contents } = document;
  if (contents === null || toValue(document, contents).kind === 'empty') return [];
  if (!isMap(contents)) return fail(contents.range[0], 'expected "name: value"');
  return contents.items.map(({ key, value }) => {
    const [offset] = key.range;
    const name = toValue(document, key);
    if (name.kind !== 'text') return fail(offset, 'expected "name: value"');
    return { name: name.text, value: toValue(document, value), place: `${path}:${lineAt(offset)}` };
  });
}

function explain({ code, message }: { readonly code: string; readonly message: string }): string {
  switch (code) {
    case 'DUPLICATE_KEY':
      return 'an earlier line has the same name, expected each name once';
    case 'TAB_AS_INDENT':
      return 'the indentation has a tab, expected spaces';
    case 'MULTIPLE_DOCS':
      return 'a second YAML document begins, expected one';
    case 'MISSING_CHAR':
    case 'MULTILINE_IMPLICIT_KEY':
      return `expected "name: value" (${message})`;
    case 'UNEXPECTED_TOKEN':
    case 'BLOCK_AS_IMPLICIT_KEY':
      return `expected "name: value"; check the indentation, and ${QUOTE_ADVICE}`;
    default:
      return `expected valid YAML (${message})`;
  }
}

function toValue(document: Document, given: unknown, isInner = false): ConfigValue {
  const node = isAlias(given) ? given.resolve(document) : given;
  if (!isNode(node)) return { kind: 'empty' };
  if (isScalar(node)) {
    const text = String(node.value ?? '');
    return node.type === 'PLAIN' && NULL.test(text) ? { kind: 'empty' } : { kind: 'text', text };
  }
  const inner = (item: unknown): ConfigValue => toValue(document, item, true);
  if (!isInner && isSeq(node)) return { kind: 'list', items: node.items.map(inner) };
  if (!isInner && isMap(node)) {
    return { kind: 'map', entries: node.items.map(({ key, value }) => [inner(key), inner(value)]) };
  }
  return { kind: 'nested' };
}
