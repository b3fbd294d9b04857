import { test } from 'tap';
import { isOlder, parseVersion } from '../../../src/io/linux/versions.ts';

for (const [text, expected] of [
  ['6.1.0-38-amd64', [6, 1, 0]],
  ['5.14.0-503.el9', [5, 14, 0]],
  ['6.18.0-rc3+', [6, 18, 0]],
  ['4.18.0-553.16.1.el8_10.x86_64', [4, 18, 0]],
  ['6.8.12-4-pve', [6, 8, 12]],
  ['5.15.153.1-microsoft-standard-WSL2', [5, 15, 153, 1]],
  ['7.0', [7, 0]],
  ['nftables v1.0.6 (Lester Gooch #5)', [1, 0, 6]],
  ['nftables v0.9.3 (Topsy)\n', [0, 9, 3]],
  ['', undefined],
  ['nftables', undefined],
] as const) {
  test(`the version parser finds the version number in ${JSON.stringify(text)}`, (t) => {
    t.same(parseVersion(text), expected);
    t.end();
  });
}

test('versions are compared number by number', (t) => {
  for (const [version, than, expected] of [
    [[6, 1], [6, 2], true],
    [[6, 2], [6, 2], false],
    [[6, 2, 0], [6, 2], false],
    [[6, 2], [6, 2, 1], true],
    [[6, 10], [6, 2], false],
    [[5, 14, 0], [6, 2], true],
    [[7], [6, 2], false],
  ] as const) {
    t.equal(isOlder(version, than), expected, `${version.join('.')} and ${than.join('.')}`);
  }
  t.end();
});
