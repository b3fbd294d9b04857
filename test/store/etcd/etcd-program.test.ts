import { execFileSync } from 'node:child_process';
import { mkdtempSync, readFileSync, rmSync, symlinkSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { type Test, test } from 'tap';
import { SILENT_LOG } from '../../../src/core/capabilities.ts';
import { EtcdMember } from '../../../src/store/etcd/etcd-member.ts';
import { type EtcdPlaces, programForNewMember } from '../../../src/store/etcd/etcd-program.ts';
import type { MemberStart } from '../../../src/store/etcd/member-flags.ts';
import { parseVersion, refuseNewMember } from '../../../src/store/etcd/member-version.ts';
import { eventually } from '../../support/lab/cluster.ts';
import { ETCD_MISSING } from '../../support/lab/etcd.ts';
import { EtcdHosts } from '../../support/lab/etcd-hosts.ts';

function emptyPlaces(t: Test): EtcdPlaces {
  const folder = mkdtempSync(join(tmpdir(), 'weft-etcd-'));
  t.teardown(() => rmSync(folder, { recursive: true }));
  return { packaged: join(folder, 'packaged'), system: join(folder, 'system') };
}

function installVersion(path: string, version: string): void {
  writeFileSync(path, `#!/bin/sh\necho 'etcd Version: ${version}'\n`, { mode: 0o755 });
}

for (const [packaged, system, cluster, expected] of [
  ['3.5.37', '3.4.23', '', 'packaged'],
  ['3.5.37', '3.3.25', '3.4.0', 'packaged'],
  ['3.5.37', '3.6.14', '3.6.0', 'system'],
  ['', '3.4.23', '', 'system'],
  ['', '3.6.14', '3.0.0', 'system'],
  ['', '', '', /the program etcd is missing, .*install the package weft-etcd$/],
  ['', '3.3.25', '', /etcd 3\.3\.25 is installed, expected 3\.4 or newer, as in the package/],
  ['', '2.3.8', '', /etcd without a version is installed, expected 3\.4 or newer/],
  [
    '',
    '3.4.23',
    '3.5.0',
    /expected 3\.5 or 3\.6, because the cluster has version 3\.5: install the package weft-etcd$/,
  ],
  ['', '3.6.14', '3.4.0', /etcd 3\.6\.14 is installed, expected 3\.4 or 3\.5/],
  [
    '3.5.37',
    '3.4.23',
    '3.6.0',
    /etcd 3\.5\.37 and 3\.4\.23 are installed, expected 3\.6 .* version 3\.6$/,
  ],
] as const) {
  const given = `packaged ${packaged || 'none'}, system ${system || 'none'}, cluster ${cluster || 'new'}`;
  test(`a new member gets the first etcd that fits: ${given}`, async (t) => {
    const places = emptyPlaces(t);
    if (packaged) installVersion(places.packaged, packaged);
    if (system) installVersion(places.system, system);
    const choice = programForNewMember(parseVersion(cluster), places);
    if (typeof expected === 'string') t.equal((await choice).path, places[expected]);
    else await t.rejects(choice, { message: expected });
  });
}

test('a host without etcd is told of the package, if its version fits the cluster', async (t) => {
  const pins = readFileSync('scripts/package/etcd/go.mod', 'utf8');
  const packaged = parseVersion(/etcd\/server\/v3 v(\S+)/.exec(pins)![1]!);
  for (const cluster of ['', '3.4.0', '3.5.0', '3.6.0'].map(parseVersion)) {
    const fits = refuseNewMember([packaged], cluster) === undefined;
    t.equal(refuseNewMember([], cluster)?.endsWith('the package weft-etcd'), fits);
  }
});

test('a member keeps its etcd until that is removed', { skip: ETCD_MISSING }, async (t) => {
  const places = emptyPlaces(t);
  const etcd = execFileSync('sh', ['-c', 'command -v etcd'], { encoding: 'utf8' }).trim();
  const hosts = await EtcdHosts.make(t, 1);
  const [host] = hosts.all;
  if (host === undefined) throw new Error('expected a host');
  const start = (start: MemberStart) =>
    EtcdMember.start({ ...host.place, start, places, log: SILENT_LOG, onLost: () => {} });
  /** Starts and stops the member, and returns the path of its program. */
  const run = async (kind: 'new' | 'resume'): Promise<string | undefined> => {
    const member = await start({ kind });
    try {
      await eventually('the cluster has a version', () => member.clusterVersion());
      return readFileSync(`/proc/${await member.pid()}/cmdline`, 'utf8').split('\0')[0];
    } finally {
      await member.stop();
    }
  };

  symlinkSync(etcd, places.system);
  t.equal(await run('new'), places.system);
  symlinkSync(etcd, places.packaged);
  t.equal(await run('resume'), places.system, 'the installation of weft-etcd changes nothing');

  rmSync(places.system);
  rmSync(places.packaged);
  await t.rejects(start({ kind: 'resume' }), { message: /etcd is missing/ });
  installVersion(places.packaged, '3.99.0');
  await t.rejects(start({ kind: 'resume' }), { message: /etcd 3\.99\.0 is installed/ });

  rmSync(places.packaged);
  symlinkSync(etcd, places.packaged);
  t.equal(await run('resume'), places.packaged);
  symlinkSync(etcd, places.system);
  t.equal(await run('resume'), places.packaged, 'nor does that of another etcd');
});
