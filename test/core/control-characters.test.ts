import { test } from 'tap';
import { escapeControls, escapeControlsInLines } from '../../src/core/control-characters.ts';

/** Sample of control characters: ESC, BEL, CSI (C1), DEL, RLO, LRI and LINE SEPARATOR. */
const HOSTILE = '\x1b[2J\x07\x9b31m\x7f\u202e\u2066\u2028';
const ESCAPED = String.raw`\u001b[2J\u0007\u009b31m\u007f\u202e\u2066\u2028`;

test('escapes control characters and keeps ordinary text of any language', (t) => {
  t.equal(escapeControls(`a\t${HOSTILE}\r\n`), String.raw`a\t${ESCAPED}\r\n`);
  t.equal(escapeControlsInLines(`a\t${HOSTILE}\r\n`), `a\t${ESCAPED}\\r\n`);
  const ordinary = 'Ärger, 日本語, שלום\u200f, مرحبا, नमस्ते, 👩‍🚀, \u00a0, \\u001b';
  t.equal(escapeControls(ordinary), ordinary);
  t.end();
});

test('escaping keeps JSON valid and its value unchanged', (t) => {
  const value = { [HOSTILE]: [`\n\t${HOSTILE}`] };
  const text = escapeControlsInLines(JSON.stringify(value, undefined, 4));
  t.same(JSON.parse(text), value);
  t.ok(text.includes(ESCAPED));
  t.end();
});
