// Tests clusters that store their state in an external etcd with TLS, users and key prefixes.
import { test } from 'tap';
import { ETCD_TXN_OPS } from '../../../src/store/etcd-access.ts';
import { LabAgent } from '../../support/lab/cluster.ts';
import { canMakeLab, Lab } from '../../support/lab/lab.ts';
import { join, leaderOf, WriteLedger } from '../../support/lab/manager-hosts.ts';
import { SecuredEtcd } from './secured-etcd.ts';

const PASSWORD = 'with:colon';

test('two clusters share an external etcd', {
  skip: !canMakeLab() && 'needs root',
  timeout: 200_000,
}, async (t) => {
  const lab = new Lab();
  t.teardown(() => lab.close());
  const users = { weft: PASSWORD, other: PASSWORD };
  const options = [`--max-txn-ops=${ETCD_TXN_OPS}`];
  const etcd = await SecuredEtcd.start(lab, lab.addHost('etcd'), users, options);
  const { ca, cert, key } = etcd.files;
  const flags = (user: string, password = PASSWORD): readonly string[] => [
    ...['--etcd', etcd.url, '--etcd-cacert', ca, '--etcd-cert', cert, '--etcd-key', key],
    ...['--etcd-user', `${user}:${password}`],
  ];
  const agents = ['host1', 'host2', 'host3'].map((name) => new LabAgent(lab, lab.addHost(name)));
  const [first, second, third] = agents as [LabAgent, LabAgent, LabAgent];
  await Promise.all(agents.map((agent) => agent.start()));

  await t.test(
    'init fails cleanly with a wrong etcd password or a forbidden key prefix',
    async (t) => {
      t.match(await first.refused('init', ...flags('weft', 'wrong')), /password/);
      t.match(
        await first.refused('init', ...flags('weft'), '--etcd-prefix', 'else/'),
        /permission/,
      );
      t.match(await first.refused('node', 'ls'), /not a swarm manager/);
    },
  );

  await t.test(
    'three managers use the external etcd and fail over without losing writes',
    async (t) => {
      await first.weft('init', ...flags('weft'));
      t.match(
        await second.refused('init', ...flags('weft')),
        /another --etcd-prefix, .*"weft join"/,
      );
      for (const agent of [second, third]) await join(first, agent, 'manager');
      t.match(await second.list('node', 'ls'), [{}, {}, {}]);
      const ledger = new WriteLedger(agents);
      await ledger.nextAcknowledged();
      const leader = await leaderOf(agents);
      await ledger.interrupt(() => leader.kill());
      await ledger.nextAcknowledged();
      const [other] = agents.filter((agent) => agent !== leader) as [LabAgent];
      // The cluster survives the loss of two managers, because the state is in the external etcd.
      const rest = agents.filter((agent) => agent !== leader && agent !== other);
      await ledger.interrupt(() => other.kill());
      await ledger.nextAcknowledged();
      t.same(await ledger.end(rest[0] as LabAgent), { missing: [], phantoms: [] });
    },
  );

  await t.test(
    'a second cluster migrates its state to an external etcd that another cluster already uses',
    async (t) => {
      const manager = new LabAgent(lab, lab.addHost('single'));
      await manager.start();
      await manager.weft('init');
      await manager.weft('network', 'create', 'app');
      const before = await manager.api.json('GET', '/networks');
      await manager.weft('store', 'migrate', ...flags('other'), '--etcd-prefix', 'other/');
      t.same(await manager.api.json('GET', '/networks'), before);
      await manager.stop();
      await manager.start();
      t.same(await manager.api.json('GET', '/networks'), before, 'also after a restart');
      t.match((await manager.weft('store', 'status')).stdout, /external etcd/);
    },
  );
});
