// Checks the figures of docs/reference/limits.md against the values that the program itself sees.
import { test } from 'tap';
import { numberIn } from '../../scripts/reference/constants.ts';
import { fillFigures } from '../../scripts/reference/limits.ts';
import { CHUNK_BYTES } from '../../src/dataplane/fast-path/bpf/entry-table.ts';
import { MEMBERSHIP_MS } from '../../src/dataplane/multicast/membership-messages.ts';
import { LAN_TUNING } from '../../src/gossip/config.ts';
import { BRIEF_TICKS } from '../../src/routing-mesh/connections/connection-status.ts';
import { TICK_MS } from '../../src/routing-mesh/connections/ticks.ts';

test('a constant has the value that an import gives', async (t) => {
  t.equal(numberIn('membership-messages.ts', 'MEMBERSHIP_MS'), MEMBERSHIP_MS, 'of private ones');
  t.equal(numberIn('entry-table.ts', 'CHUNK_BYTES'), CHUNK_BYTES, 'of an imported one');
  t.equal(numberIn('config.ts', 'LAN_TUNING.membersMax'), LAN_TUNING.membersMax, 'a field');
  t.equal(numberIn('connection-status.ts', 'BRIEF_TICKS'), BRIEF_TICKS * TICK_MS, 'ticks');
});

test('a placeholder without a number fails, and names the cause', async (t) => {
  t.throws(() => fillFigures('{{count nowhere.ts TICK_MS}}'), /Cannot read nowhere\.ts/);
  t.throws(() => fillFigures('{{count ticks.ts TICK}}'), /Cannot find TICK in ticks\.ts/);
  t.throws(() => fillFigures('{{count config.ts LAN_TUNING.gone}}'), /expected a number/);
  t.throws(() => fillFigures('{{weight ticks.ts TICK_MS}}'), /expected count, size, duration/);
});

test('a figure has the largest unit that divides it', async (t) => {
  const filled = (format: string, values: number[]): string =>
    fillFigures(values.map((value) => `{{${format} ticks.ts ${value}}}`).join('; '));
  t.equal(filled('count', [8, 65_536]), '8; 65,536');
  t.equal(filled('size', [192, 1_024_000, 2 ** 21, 1e7]), '192 bytes; 1,000 KiB; 2 MiB; 10 MB');
  t.equal(
    filled('duration', [50, 1_500, 60_000, 140_000, 300_000, 86_400_000, 604_800_000]),
    '50 ms; 1.5 s; 60 s; 140 s; 5 minutes; 24 h; 7 days',
  );
});
