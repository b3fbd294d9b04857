// Tests gossip keys on three hosts: distribution, rotation, missed rotations and storage. Also tests
// a cluster that starts with plaintext gossip.
import { test } from 'tap';
import { encodeMessage } from '../../../src/gossip/messages.ts';
import type { GossipKeysAssignment } from '../../../src/protocol/gossip-protocol.ts';
import { aliveMembers, statusOf } from '../../support/lab/services.ts';
import { rowsOf, until } from '../scripts.ts';
import type { SimBed } from '../sim-bed.ts';
import { STATE_DIRECTORY } from '../sim-disk.ts';
import type { SimNode } from '../sim-node.ts';
import { withCluster } from '../simulate.ts';

const GOSSIP_PORT = 'udp/7946';
const KEY_FILE = `${STATE_DIRECTORY}/gossip-keys.json`;
/** First byte of an encrypted gossip packet: memberlist's encryption version 1. */
const SEALED = 1;

type Three = readonly [SimNode, SimNode, SimNode];

/** Counts the gossip packets that a host sends from now on. */
function watch({ host }: SimNode): { plain: number; sealed: number } {
  const counts = { plain: 0, sealed: 0 };
  const send = host.send.bind(host);
  host.send = (address, port, ...packet) => {
    if (port === GOSSIP_PORT) counts[(packet[0] as Buffer)[0] === SEALED ? 'sealed' : 'plain'] += 1;
    send(address, port, ...packet);
  };
  return counts;
}

async function metricsOf(node: SimNode): Promise<ReadonlyMap<string, number>> {
  const samples = [...(await node.metrics()).matchAll(/^(weft_\S+) (\S+)$/gm)];
  return new Map(samples.map(([, name = '', value]) => [name, Number(value)]));
}

/** Lists the lost members in all logs, and the fault counters that concern encryption. */
async function troubles({ nodes, log }: SimBed): Promise<readonly string[]> {
  const metrics = await Promise.all(nodes.map((node) => node.metrics()));
  return [
    ...log.filter((line) => line.includes('"change":"failed"')),
    ...(metrics.join('\n').match(/^weft_gossip_faults_total.*(encrypt|decrypt).*/gm) ?? []),
  ];
}

async function keyFile({ disk }: SimNode): Promise<GossipKeysAssignment> {
  return JSON.parse((await disk.read(KEY_FILE))!);
}

async function keyIds(node: SimNode): Promise<string[]> {
  return (await keyFile(node)).keys.map(({ id }) => id);
}

function keysOf({ manager }: SimBed, ...flags: string[]) {
  return rowsOf(manager, 'gossip', 'key', 'list', ...flags);
}

async function rotate({ manager }: SimBed): Promise<string> {
  return (await manager.agent.weft('gossip', 'key', 'rotate')).stdout;
}

function allAlive(bed: SimBed, nodes = bed.nodes): Promise<void> {
  return until(bed, 'the agents see each other', async () => {
    const members = await Promise.all(nodes.map(({ agent }) => aliveMembers(agent)));
    return members.every((names) => names.length === nodes.length);
  });
}

function withMembers(script: (bed: SimBed, nodes: Three) => Promise<void>, initFlags?: string[]) {
  const run = (bed: SimBed) => allAlive(bed).then(() => script(bed, bed.nodes as Three));
  return withCluster(3, run, initFlags);
}

test('every node has the gossip key, which appears only in the key file and with --show-keys', (t) =>
  withMembers(async (bed, [manager]) => {
    const { id, key } = (await keyFile(manager)).keys[0]!;
    for (const node of bed.nodes) {
      t.same(await keyFile(node), { version: 1, mode: 'strict', keys: [{ id, key }] });
      t.equal((await metricsOf(node)).get('weft_gossip_keys'), 1);
      const texts = {
        log: bed.logOf(node),
        status: (await node.agent.weft('status', '--format', 'json')).stdout,
        assignments: (await node.disk.read(`${STATE_DIRECTORY}/assignments.json`))!,
      };
      for (const [where, text] of Object.entries(texts)) t.notOk(text.includes(key), where);
    }
    t.match(await keysOf(bed), [{ ID: id, State: 'primary', Nodes: '3/3' }]);
    t.notOk((await manager.agent.weft('gossip', 'key', 'list')).stdout.includes(key));
    t.equal((await keysOf(bed, '--show-keys'))[0]?.Key, key);
    t.ok((await metricsOf(manager)).has('weft_gossip_key_age_seconds'));
  }));

test('all nodes report the same gossip members and endpoint table digest', (t) =>
  withMembers(async (bed, nodes) => {
    let digests: Record<string, string>[][] = [];
    await until(bed, 'all nodes have the same digest', async () => {
      digests = await Promise.all(nodes.map((node) => rowsOf(node, 'endpoints', '--digest')));
      return new Set(digests.map((rows) => JSON.stringify(rows))).size === 1;
    });
    t.match(digests[0]!.at(-1), { digest: /^[0-9a-f]{16}$/ });
    t.equal(digests[0]![0]?.network, 'ingress');
    for (const node of nodes) {
      const members = await rowsOf(node, 'gossip', 'members');
      t.same(
        members.map(({ Name, State }) => `${Name} ${State}`).sort(),
        nodes.map(({ name }) => `${name} alive`),
      );
      for (const { Name, Tags } of members) t.match(Tags, `role=weft,hostname=${Name},version=`);
    }
  }));

test('a rotation reaches all nodes without a lost or a plaintext packet', (t) =>
  withMembers(async (bed, nodes) => {
    const watches = nodes.map(watch);
    const [before] = await keyIds(bed.manager);
    const stdout = await rotate(bed);
    t.match(stdout, /verify: all nodes have the keys\n$/);
    const [id] = stdout.split('\n');
    for (const node of nodes) t.same(await keyIds(node), [id, before]);
    t.match(await keysOf(bed), [
      { ID: before, State: 'installed', Nodes: '3/3' },
      { ID: id, State: 'primary', Nodes: '3/3' },
    ]);
    await until(bed, 'all have gossiped', async () => watches.every(({ sealed }) => sealed > 10));
    t.same(await troubles(bed), []);
    await allAlive(bed);
    t.same(
      watches.map(({ plain }) => plain),
      [0, 0, 0],
      'no host sent plaintext',
    );
  }));

test('a node that missed two rotations gets the keys from the leader', (t) =>
  withMembers(async (bed, [manager, , absent]) => {
    await rotate(bed);
    // A rotation waits for a node until the node is down.
    await manager.agent.weft('update', '--restart-grace', '0s');
    await absent.stop('SIGTERM');
    for (const _ of [1, 2])
      t.match(await rotate(bed), /Nodes that are down get the keys when they come back: host3\n/);
    const ids = await keyIds(manager);
    t.equal(ids.length, 3, 'the oldest key was removed');
    t.notOk((await keyIds(absent)).includes(ids[0]!));
    await absent.start();
    await until(bed, 'it has the primary key', async () => (await keyIds(absent))[0] === ids[0]);
    await allAlive(bed);
    // A node uses its keys before it reports them.
    await until(bed, 'it has reported', async () => (await keysOf(bed)).at(-1)?.Nodes === '3/3');
    t.match(await keysOf(bed), [{ Nodes: '3/3' }, { Nodes: '3/3' }, { Nodes: '3/3' }]);
  }));

test('a node starts with its saved gossip keys while the manager is down', (t) =>
  withMembers(async (bed, [manager, second, third]) => {
    for (const _ of [1, 2]) await rotate(bed);
    await manager.stop('SIGTERM');
    await second.stop('SIGKILL');
    await second.start();
    await allAlive(bed, [second, third]);
    t.equal((await metricsOf(second)).get('weft_gossip_keys'), 3);
    t.equal((await statusOf(second.agent)).cluster?.connected, false);
    await third.stop('SIGKILL');
    third.disk.erase(KEY_FILE);
    bed.log.length = 0;
    await third.start();
    t.match(bed.logOf(third), /no gossip keys are known: gossip waits for a manager/);
    t.equal((await metricsOf(third)).get('weft_gossip_keys'), 0);
    t.equal((await aliveMembers(third.agent)).length, 1, 'a node without keys does not gossip');
    await manager.start();
    await allAlive(bed);
  }));

test('an operator can install, use and remove gossip keys manually', (t) =>
  withMembers(async (bed, [manager, , third]) => {
    const key = (...args: string[]) => manager.agent.weft('gossip', 'key', ...args);
    const given = Buffer.alloc(16, 7).toString('base64');
    for (const _ of [1, 2]) await rotate(bed);
    await t.rejects(key('install', given), /there are 3 keys/);
    await key('remove', (await keysOf(bed))[0]!.ID!);
    const [id = ''] = (await key('install', given)).stdout.split('\n');
    t.equal((await keyFile(third)).keys.at(-1)?.key, given);
    await key('use', id);
    for (const node of bed.nodes) t.equal((await keyIds(node))[0], id);
    await t.rejects(key('remove', id), /it is the primary one/);
    await allAlive(bed);
  }));

test('a plaintext gossip packet from a host without the key is dropped', (t) =>
  withMembers(async (bed, [node]) => {
    // A ping's message type is 0, which is also an encryption version. The agent therefore counts
    // the ping as undecryptable.
    const name = 'weft_gossip_faults_total{reason="packet_undecryptable"}';
    const drops = async () => (await metricsOf(node)).get(name) ?? 0;
    const before = await drops();
    const { outside } = bed.programs;
    const ping = Buffer.from(encodeMessage({ kind: 'ping', sequence: 1, node: '' }));
    outside.send(node.host.address, GOSSIP_PORT, ping, { address: outside.address, port: 7_946 });
    await t.resolves(until(bed, 'the drop is counted', async () => (await drops()) > before));
  }));

test('a cluster starts with plaintext gossip, and a rotation encrypts it without a loss', (t) =>
  withMembers(async (bed, nodes) => {
    const watches = nodes.map(watch);
    t.same(await keysOf(bed), []);
    for (const { disk } of nodes) t.equal(await disk.read(KEY_FILE), undefined);
    await until(bed, 'all send plaintext', async () => watches.every(({ plain }) => plain > 10));
    t.same(await troubles(bed), []);

    await rotate(bed);
    t.match(await keysOf(bed), [{ State: 'primary', Nodes: '3/3' }]);
    for (const node of nodes) t.equal((await keyFile(node)).mode, 'strict');
    t.same(await troubles(bed), []);
    await allAlive(bed);
  }, '--gossip-encryption off --gossip-label blue --gossip-profile local'.split(' ')));
