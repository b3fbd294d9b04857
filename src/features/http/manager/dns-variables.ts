// Variables of a DNS provider, from a secret in the form of an env file.

import { isTemplate } from '../../../manager/spec/content-spec.ts';
import type { StateView } from '../../../manager/state/cluster-state.ts';
import { secretNamed } from '../../../manager/state/lookup.ts';

const FILE_BYTES_MAX = 32_768;
const QUOTED = /[ \t]*(?:"(?<double>(?:[^"\\]|\\[\s\S])*)"|'(?<single>[^']*)')[ \t]*(?:#.*)?/;
/** Typographic quotes come from a web page, and are no part of a value. */
const BARE = /(?![ \t]*["'\u2018\u201c\u201e])(?<bare>.*)/;
const NAME = /(?:export[ \t]+)?(?<name>[A-Za-z_]\w*)[ \t]*/;
const STATEMENT = new RegExp(
  `[ \\t]*(?:#.*|${NAME.source}=(?:${QUOTED.source}|${BARE.source}))?\n`,
  'gy',
);

/** @throws {RangeError} unless the secret exists and has variables. No message quotes its data. */
export function dnsVariables(view: StateView, secretName: string): Map<string, string> {
  const secret = secretNamed(view, secretName);
  const refusal = (reason: string) => new RangeError(`secret ${secretName} ${reason}`);
  if (secret === undefined) throw refusal('does not exist, expected "weft secret create" first');
  if (isTemplate(secret.spec)) throw refusal('is a template, expected lines NAME=VALUE');
  const bytes = Uint8Array.fromBase64(secret.spec.Data);
  if (bytes.length > FILE_BYTES_MAX) {
    throw refusal(`has ${bytes.length} bytes, expected ${FILE_BYTES_MAX} at most`);
  }
  // `>` of Windows PowerShell writes UTF-16.
  const decoded = new TextDecoder(bytes[0] === 0xff ? 'utf-16le' : 'utf-8').decode(bytes);
  if (/[\0\ufffd]/.test(decoded)) throw refusal('is no text, expected UTF-8');
  const text = `${decoded.replaceAll(/\r\n?/g, '\n')}\n`;
  const variables = new Map<string, string>();
  let read = '';
  for (const { 0: statement, groups = {} } of text.matchAll(STATEMENT)) {
    read += statement;
    if (groups.name !== undefined) variables.set(groups.name, valueIn(groups));
  }
  if (read !== text) {
    const line = read.split('\n').length;
    throw refusal(`is malformed in line ${line}, expected NAME=VALUE, with plain quotes in pairs`);
  }
  if (variables.size === 0) throw refusal('has no variable, expected lines NAME=VALUE');
  return variables;
}

/** Reads quotes and comments as Compose does, but `$` is always text. */
function valueIn({ double, single, bare = '' }: Record<string, string | undefined>): string {
  const unescaped = double?.replaceAll(/\\(["\\$n])/g, (_, sign) => (sign === 'n' ? '\n' : sign));
  return unescaped ?? single ?? bare.replace(/[ \t]#.*/, '').trim();
}
