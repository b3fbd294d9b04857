import { readFileSync, readlinkSync } from 'node:fs';
import { test } from 'tap';
import { programMappings, releaseProgramPages } from '../../../src/io/linux/program-pages.ts';

const PROGRAM = '/usr/bin/node';

function mapping(
  range: string,
  rest: string,
  fields: Readonly<Record<string, number>> = {},
): string {
  const all = { Rss: 100, Private_Dirty: 0, Shared_Dirty: 0, Anonymous: 0, Swap: 0, ...fields };
  const lines = Object.entries(all).map(([name, value]) => `${name}:${`${value}`.padStart(16)} kB`);
  return [`${range} ${rest}`, ...lines, 'VmFlags: rd ex mr mw me sd', ''].join('\n');
}

test('programMappings() returns only the program’s clean, read-only memory mappings', (t) => {
  const smaps = [
    mapping('400000-500000', `r--p 00000000 fe:00 123                    ${PROGRAM}`),
    mapping('500000-900000', `r-xp 00100000 fe:00 123                    ${PROGRAM}`),
    mapping('900000-910000', `r--p 00500000 fe:00 123                    ${PROGRAM}`, {
      Anonymous: 4,
    }),
    mapping('910000-920000', `r--p 00510000 fe:00 123                    ${PROGRAM}`, {
      Private_Dirty: 4,
    }),
    mapping('920000-930000', `r--p 00510000 fe:00 123                    ${PROGRAM}`, { Swap: 4 }),
    mapping('930000-940000', `rw-p 00520000 fe:00 123                    ${PROGRAM}`),
    mapping('940000-950000', `r-xs 00520000 fe:00 123                    ${PROGRAM}`),
    mapping('950000-960000', 'rw-p 00000000 00:00 0 '),
    mapping('960000-970000', 'r-xp 00000000 00:00 0                      [vdso]'),
    mapping('7f0000000000-7f0000001000', 'r-xp 00000000 fe:00 124          /usr/lib/libc.so.6'),
    mapping('7f0000002000-7f0000003000', `r-xp 00000000 fe:00 125          ${PROGRAM}.old`),
  ].join('');
  t.same(programMappings(smaps, PROGRAM), [
    { address: 0x40_0000, bytes: 0x10_0000 },
    { address: 0x50_0000, bytes: 0x40_0000 },
  ]);
  t.same(programMappings('', PROGRAM), []);
  t.end();
});

test('releaseProgramPages() lowers resident memory, and the process keeps working', (t) => {
  const residentKibibytes = (): number =>
    Number(/^RssFile:\s+(\d+) kB$/m.exec(readFileSync('/proc/self/status', 'utf8'))?.[1]);
  const smaps = readFileSync('/proc/self/smaps', 'utf8');
  const found = programMappings(smaps, readlinkSync('/proc/self/exe'));
  t.ok(found.length > 0, 'this process has such mappings');
  const before = residentKibibytes();
  releaseProgramPages();
  const after = residentKibibytes();
  t.ok(after < before, `${after} kB of files after ${before} kB`);
  t.same(JSON.parse('{"still":["alive"]}'), { still: ['alive'] });
  t.match(new Intl.NumberFormat('de-DE').format(1_234.5), /1\.234,5/, 'tables come back');
  t.end();
});
