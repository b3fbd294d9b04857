import { test } from 'tap';
import { SILENT_LOG } from '../../../src/core/capabilities.ts';
import {
  clusterVersionIn,
  MemberVersion,
  parseVersion,
  refuseVersion,
} from '../../../src/store/etcd/member-version.ts';
import { eventually } from '../../support/lab/cluster.ts';
import { ETCD_MISSING } from '../../support/lab/etcd.ts';
import { EtcdHosts } from '../../support/lab/etcd-hosts.ts';

for (const [installed, data, cluster, expected] of [
  ['3.4.23', '3.4.16', '3.4.0', undefined],
  ['3.5.9', '3.4.23', '3.4.0', undefined],
  ['3.6.14', '3.5.26', '3.5.0', undefined],
  ['3.6.14', '3.6.1', '3.5.0', undefined],
  ['3.7.4', '3.6.14', '3.6.0', undefined],
  [
    '3.6.14',
    '3.5.25',
    '3.5.0',
    /version 3\.5\.25 wrote the data: install etcd 3\.5\.26 or a later 3\.5/,
  ],
  ['3.6.14', undefined, '3.5.0', /version 3\.5\.x wrote the data: install etcd 3\.5\.26/],
  [
    '3.6.14',
    '3.4.23',
    '3.4.0',
    /the cluster has version 3\.4: install etcd 3\.5 on all managers first/,
  ],
  [
    '3.6.14',
    '3.5.26',
    '3.4.0',
    /the cluster has version 3\.4: install etcd 3\.5 on all managers first/,
  ],
  ['3.4.23', '3.5.26', '3.5.0', /version 3\.5\.26 wrote the data: install etcd 3\.5$/],
] as const) {
  test(`etcd ${installed} ${expected ? 'must not' : 'may'} open data of ${data} in a cluster of ${cluster}`, (t) => {
    const versionOf = (text: string) => {
      const version = parseVersion(text);
      if (version === undefined) throw new Error(`expected a version: ${text}`);
      return version;
    };
    const ofCluster = { ...versionOf(cluster), patch: undefined };
    const versions = { data: data === undefined ? ofCluster : versionOf(data), cluster: ofCluster };
    const refusal = refuseVersion(versionOf(installed), versions);
    if (expected === undefined) t.equal(refusal, undefined);
    else t.match(refusal, expected);
    t.end();
  });
}

test('the agent compares the installed etcd version with the version that wrote the member’s data', {
  skip: ETCD_MISSING,
}, async (t) => {
  const hosts = await EtcdHosts.make(t, 1);
  const [host] = hosts.all;
  if (host === undefined) throw new Error('expected a host');
  await host.start({ kind: 'new' });
  const { dataDirectory } = host.place;
  // The members agree on a version some seconds after the start.
  const minor = await eventually('the database has the version of the cluster', async () => {
    const version = await clusterVersionIn(`${dataDirectory}/data/member/snap/db`);
    return version !== undefined && version.minor >= 4 ? version.minor : undefined;
  });
  const version = new MemberVersion(dataDirectory, `${dataDirectory}/data`, SILENT_LOG);
  const installed = { minor, patch: 0 };
  t.equal(await version.refusal(installed), undefined);
  t.match(
    await version.refusal(installed, { minor: minor + 1, patch: 0 }),
    `version 3.${minor + 1}.0 wrote the data: install etcd 3.${minor + 1}`,
  );
  t.equal(await clusterVersionIn(`${dataDirectory}/none`), undefined);
});
