import { mkdtempSync, readFileSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { test } from 'tap';
import { AssignmentFile } from '../../../src/node/files/assignment-cache.ts';
import type { AssignmentSet } from '../../../src/protocol/session-protocol.ts';

test('saved assignments have version 2 only while they encrypt every network', async (t) => {
  const directory = mkdtempSync(`${tmpdir()}/weft-assignments-`);
  t.teardown(() => rmSync(directory, { recursive: true }));
  const file = new AssignmentFile(`${directory}/assignments.json`);
  const lists = { networks: [], services: [], tasks: [], nodes: [] };
  for (const [mode, version] of [
    [{}, 1],
    [{ encryption: 'all' }, 2],
    [{ encryption: 'between-sites' }, 2],
    [{ encryption: 'per-network' }, 1],
  ] as const) {
    const assignments = { ...lists, ...mode } as unknown as AssignmentSet;
    await file.write(assignments);
    t.strictSame(await file.read(), assignments);
    t.equal(JSON.parse(readFileSync(file.path, 'utf8')).version, version);
  }
});
