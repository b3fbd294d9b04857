import { mkdir, readdir, readFile, stat, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { test } from 'tap';
import { type Log, SILENT_LOG } from '../../../src/core/capabilities.ts';
import { GossipKeyFile } from '../../../src/node/files/node-files.ts';
import { GossipKeys } from '../../../src/node/gossip/node-gossip.ts';
import type { GossipKeysAssignment } from '../../../src/protocol/gossip-protocol.ts';

const KEY_A = { id: 'aaaaaaaaaa', key: Buffer.alloc(16, 1).toString('base64') };
const KEY_B = { id: 'bbbbbbbbbb', key: Buffer.alloc(32, 2).toString('base64') };
const ASSIGNED: GossipKeysAssignment = { mode: 'strict', keys: [KEY_B, KEY_A] };

/**
 * Creates a keyring backed by the file at `path`, and records the keys that it installs in gossip.
 */
function make(path: string, log: Log = SILENT_LOG) {
  const applied: (readonly [string, boolean, boolean])[] = [];
  const file = new GossipKeyFile(path);
  const keys = new GossipKeys({
    file,
    log,
    apply: (given, { seal, strict }) => {
      const texts = given.map((key) => Buffer.from(key).toString('base64'));
      applied.push([texts.join(), seal, strict]);
    },
  });
  return { keys, file, applied };
}

test('gossip keys are installed and saved for the next agent start in a file with mode 0600', async (t) => {
  const path = join(t.testdir(), 'state', 'gossip-keys.json');
  const { keys, applied } = make(path);
  await keys.loadSaved();
  t.same([keys.count, keys.isStrict, keys.report], [0, false, { mode: 'accept', ids: [] }]);
  t.equal(await keys.take(ASSIGNED), true);
  t.equal(await keys.take(structuredClone(ASSIGNED)), false, 'nothing new');
  t.same(applied, [[`${KEY_B.key},${KEY_A.key}`, true, true]]);
  t.same(keys.report, { mode: 'strict', ids: [KEY_B.id, KEY_A.id] });
  t.equal((await stat(path)).mode & 0o777, 0o600);
  const next = make(path);
  await next.keys.loadSaved();
  t.same(next.applied, applied);
  t.same([next.keys.count, next.keys.isStrict], [2, true]);
  t.same(next.keys.report, keys.report);
  await next.file.remove();
  t.same(await readdir(join(path, '..')), []);
});

test('each gossip key mode sets the matching encryption and plaintext rejection flags', async (t) => {
  const { keys, applied } = make(join(t.testdir(), 'keys.json'));
  for (const mode of ['accept', 'seal', 'strict'] as const) {
    await keys.take({ mode, keys: [KEY_A] });
  }
  t.same(applied, [
    [KEY_A.key, false, false],
    [KEY_A.key, true, false],
    [KEY_A.key, true, true],
  ]);
});

test('gossip keys are used even if saving fails, and never appear in the log', async (t) => {
  const lines: string[] = [];
  const note = (fields: object, message: string): void => {
    lines.push(JSON.stringify([fields, message]));
  };
  const log: Log = { debug: note, info: note, warn: note, error: note, child: () => log };
  const path = join(t.testdir(), 'keys.json');
  await mkdir(`${path}.new`);
  const { keys, applied } = make(path, log);
  t.equal(await keys.take(ASSIGNED), true);
  t.equal(applied.length, 1);
  t.same(keys.report.ids, [KEY_B.id, KEY_A.id]);
  t.match(lines[0], /cannot save the gossip keys/);
  for (const { key } of ASSIGNED.keys) t.notOk(lines.join().includes(key));
});

test('a damaged gossip key file gives a warning with the cause, without revealing keys', async (t) => {
  const path = join(t.testdir(), 'gossip-keys.json');
  const warnings: object[] = [];
  const { keys } = make(path, { ...SILENT_LOG, warn: (fields) => warnings.push(fields) });
  for (const [value, field] of [
    [{ ...ASSIGNED, mode: 'open' }, 'mode'],
    [{ mode: 'strict' }, 'keys'],
    [{ mode: 'strict', keys: [{ ...KEY_A, key: '?' }] }, 'keys.0.key'],
    [{ mode: 'strict', keys: [KEY_B, { ...KEY_A, key: 'AAAA' }] }, 'keys.1.key'],
    [{ mode: 'strict', keys: [{ key: KEY_A.key }] }, 'keys.0.id'],
  ] as const) {
    await writeFile(path, JSON.stringify(value));
    await keys.loadSaved();
    const warning = JSON.stringify(warnings.splice(0));
    t.match(warning, `Cannot use ${path}: ${field}: `);
    t.notOk(warning.includes(KEY_A.key));
    t.ok(keys.isLost);
  }
  t.ok(await readFile(path, 'utf8'), 'the damaged file is left in place');
});
