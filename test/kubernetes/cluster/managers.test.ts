// Grows a release to three managers, updates it, loses managers, and restores a backup.
import { readFileSync, rmSync, statSync } from 'node:fs';
import { join } from 'node:path';
import { setTimeout as delay } from 'node:timers/promises';
import { test } from 'tap';
import { installKubernetes } from '../../../scripts/kubernetes-tools.ts';
import { HttpClient } from '../../../src/io/http/http-client.ts';
import type { StoreReport } from '../../../src/protocol/messages/host-messages.ts';
import { ETCD_TXN_OPS } from '../../../src/store/etcd-access.ts';
import { SecuredEtcd } from '../../e2e/cluster/secured-etcd.ts';
import { eventually } from '../../support/lab/cluster.ts';
import type { IsolatedHost } from '../../support/lab/isolated-host.ts';
import { chartRelease, NETWORK_FLAGS, until } from '../chart-release.ts';
import { STEP_MS } from '../kubernetes-node.ts';

const chart = chartRelease(['one', 'two', 'three']);
const { lab, cluster, system, release, install, upgrade, weftPods, weft, startPod } = chart;
const ON_BACKEND = { annotations: { 'weft.network': 'backend' } };
const BACKUP = join(lab.folder, 'weft.backup');
const POLL_MS = 50;
const nodes = () => cluster.nodes as [IsolatedHost, IsolatedHost, IsolatedHost];

/** Asks a node's agent directly, which is cheaper than `kubectl exec`. */
async function storeOf(node: IsolatedHost): Promise<StoreReport> {
  const address = { kind: 'unix', path: node.path('/run/weft/weft.sock') } as const;
  const client = new HttpClient(address, { peerName: node.host.name });
  return (await client.json('GET', '/weft/store')) as StoreReport;
}

/** Waits until each node runs a manager with this kind of store, and sees the two others. */
async function threeManagers(kind: StoreReport['kind']): Promise<void> {
  const isComplete = (store: StoreReport) =>
    store.kind === kind &&
    /leading|following/.test(store.manager.state) &&
    store.managers.filter(({ reachability }) => reachability === 'reachable').length === 3;
  const stores = () => Promise.all(nodes().map(storeOf));
  await until(`three managers use ${kind}`, async () => (await stores()).every(isComplete));
}

function memberPid(node: IsolatedHost): number {
  return JSON.parse(readFileSync(node.path('/var/lib/weft/manager/etcd/process'), 'utf8')).pid;
}

/** Runs a script with the function `weft` of the release's notes, for the pod of a node. */
async function shell({ host }: IsolatedHost, script: string): Promise<string> {
  const notes = (await release('get', 'notes', 'weft')).split('\n');
  const prelude = notes.filter((line) => /^ +(?:pod=|weft\(\))/.test(line)).join('\n');
  const env = [`PATH=${installKubernetes()}:/usr/bin`, `KUBECONFIG=${lab.folder}/kubeconfig`];
  const text = `exec </dev/null\n${prelude.replace('NODE', host.name)}\n${script}`;
  const command = ['env', '-i', `HOME=${lab.folder}`, ...env, 'sh', '-ec', text];
  return (await lab.exec(cluster.control, command, STEP_MS)).stdout;
}

/** Upgrades the release, and waits until the old pods have ended. */
async function replacePods(values: string): Promise<void> {
  const old = await weftPods();
  await upgrade(`--set=${values}`);
  await system('wait', '--for=delete', `--timeout=${STEP_MS}ms`, ...old);
}

test('a release with one manager grows to three', { bail: true }, async (t) => {
  const [one, two, three] = nodes();
  await install();
  await weft(one, 'network', 'create', ...NETWORK_FLAGS, 'backend');
  await startPod('server', one, ON_BACKEND);
  await replacePods(`extraManagers={${two.host.address},${three.host.address}}`);
  await threeManagers('members');
  t.match(await weft(three, 'network', 'ls'), 'backend');
});

test('an upgrade restarts one etcd member at a time', { bail: true }, async (t) => {
  const etcd = await SecuredEtcd.start(lab, lab.addHost('etcd'), { etcd: 'unused' }, [
    `--max-txn-ops=${ETCD_TXN_OPS}`,
  ]);
  const { ca, cert, key } = etcd.files;
  const files = [`ca.crt=${ca}`, `tls.crt=${cert}`, `tls.key=${key}`];
  await system('create', 'secret', 'generic', 'etcd', ...files.map((one) => `--from-file=${one}`));
  const before = nodes().map(memberPid);
  const away = new Set<IsolatedHost>();
  let [mostAway, isOver] = [0, false];
  const watches = nodes().map(async (node) => {
    while (!isOver) {
      const { manager } = await storeOf(node).catch(() => ({ manager: { state: 'starting' } }));
      if (manager.state === 'starting') away.add(node);
      else if (manager.state !== 'waiting') away.delete(node);
      mostAway = Math.max(mostAway, away.size);
      await delay(POLL_MS);
    }
  });
  try {
    // These values leave managed etcd alone, and apply after the restore.
    await replacePods(`etcd.endpoints={${etcd.url}},etcd.prefix=etcd/,etcd.tlsSecret=etcd`);
    await threeManagers('members');
  } finally {
    isOver = true;
    await Promise.all(watches);
  }
  t.equal(mostAway, 1, 'two managers were always present');
  for (const [index, node] of nodes().entries()) t.not(memberPid(node), before[index]);
});

test('every new pod starts while the leader is lost', { bail: true }, async (t) => {
  const stores = await Promise.all(nodes().map(storeOf));
  const leader = nodes()[stores.findIndex(({ manager }) => manager.state === 'leading')]!;
  const other = nodes().find((node) => node !== leader)!;
  const drop = (hook: string) =>
    `chain ${hook} { type filter hook ${hook} priority 0; policy drop; }`;
  await leader.exec(['nft', `table inet lost { ${drop('input')}; ${drop('output')}; }`]);
  // A node has two spare addresses.
  const names = ['a', 'b', 'c', 'd', 'e'];
  await Promise.all(names.map((name) => startPod(name, other, ON_BACKEND)));
  for (const name of names) t.strictSame(await chart.interfacesOf(name), ['eth0', 'lo', 'weft0']);
  await chart.reaches('a', 'e.default.backend.weft', 'e');
  await leader.exec(['nft', 'delete table inet lost']);
  await threeManagers('members');
});

test('the first manager without its state and a token creates no cluster', async (t) => {
  const [one, two] = nodes();
  await system('delete', 'secret', 'weft-join-token');
  await weft(one, 'leave', '--force');
  rmSync(one.path('/var/lib/weft/auto-join.json'));
  await system('delete', ...(await weftPods('--field-selector=spec.nodeName=one')));
  const status = () => shell(one, 'weft status 2>&1 || true');
  await until('the node waits', async () => /a manager listens at/.test(await status()));
  const create = 'create secret generic weft-join-token --from-file=token=/dev/stdin';
  await shell(two, `weft join-token --quiet worker | kubectl -n kube-system ${create}`);
  await threeManagers('members');
  t.match(await weft(one, 'network', 'ls'), 'backend', 'it has joined through another manager');
});

test('a backup passes through kubectl exec, and its restore moves to external etcd', async (t) => {
  const [one, two] = nodes();
  await shell(two, `echo 'pass phrase' | weft store backup - --passphrase - >${BACKUP}`);
  t.ok(statSync(BACKUP).size > 0);
  await weft(two, 'network', 'create', 'later');
  await weft(one, 'leave', '--force');
  const restore = (passphrase: string) =>
    shell(
      one,
      `{ echo '${passphrase}'; cat ${BACKUP}; } | weft init --restore - --passphrase - --force-new-cluster`,
    );
  await t.rejects(restore('wrong'), /the given key does not open it/);
  t.match(await restore('pass phrase'), 'Cluster initialized');
  await threeManagers('etcd');
  const list = () => weft(two, 'network', 'ls', '--format={{.Name}}').catch(() => undefined);
  t.strictSame((await eventually('a list', list)).split('\n').sort(), ['', 'backend', 'ingress']);
  await startPod('last', two, ON_BACKEND);
  await chart.reaches('last', 'last.default.backend.weft', 'last');
});
