// Checks that a real node passes assignments and saved state to its parts, and in which order.
import { readFileSync } from 'node:fs';
import { type Test, test } from 'tap';
import type { Feature } from '../../src/node/feature.ts';
import type { AssignmentSet } from '../../src/protocol/session-protocol.ts';
import { eventually } from '../support/lab/cluster.ts';
import { MAKER } from '../support/manager/certificates.ts';
import { localNodes, NETWORK } from '../support/sim/local-nodes.ts';

const SERVICES = ['web', 'db'].map((id, index) => {
  const vips = [{ networkId: NETWORK.id, address: `240.0.1.${index + 2}` }];
  return { id, name: id, vips, ports: [] };
});

async function start(t: Test, features: readonly Feature[] = []) {
  const host = (await localNodes(t, 1, { services: SERVICES }, features))[0]!;
  const first = host.node.assignments!;
  const assign = (fields: Partial<AssignmentSet>) => host.assign({ ...first, ...fields });
  const restart = async (): Promise<void> => {
    await host.lifecycle.close();
    await host.start();
  };
  return { host, assign, restart };
}

test('a restarted node balances after it has its endpoints, and then reads packets', async (t) => {
  const steps: string[] = [];
  const probe: Feature = {
    name: 'probe',
    create({ dataPlane }) {
      const note = async (step: string): Promise<void> => {
        const { networks, services } = await dataPlane.status();
        steps.push(`${step} with ${networks} network and ${services} services`);
      };
      const serve = dataPlane.serve.bind(dataPlane);
      dataPlane.serve = () => note('serve').then(serve);
      return { api: undefined, restore: () => note('restore') };
    },
  };
  const { restart } = await start(t, [probe]);
  for (const round of ['first', 'second']) {
    steps.length = 0;
    await restart();
    t.same(
      steps,
      ['restore with 1 network and 0 services', 'serve with 1 network and 2 services'],
      `the ${round} restart`,
    );
  }
});

test('only a current leader can end encryption and rules, also after a restart', async (t) => {
  const { host, assign, restart } = await start(t);
  const leaderFeatures = ['encryption-modes', 'traffic-rules'];
  const rules = { allowFrom: 'web' };
  const protection = () => [
    host.node.transport.encryptsEveryNetwork,
    ...host.node.known.services.map((service) => service.rules),
  ];
  const services = SERVICES.map((service) => ({ ...service, rules }));
  await assign({ leaderFeatures, encryption: 'all', services });
  t.same(protection(), [true, rules, rules]);
  for (const round of ['first', 'second']) {
    await assign({});
    t.same(protection(), [true, rules, rules], `the ${round} older leader`);
    await restart();
    t.same(protection(), [true, rules, rules], `the ${round} restart`);
  }
  await assign({ leaderFeatures });
  t.same(protection(), [false, undefined, undefined]);
});

test('each change of peers and services reaches the channels and the data plane', async (t) => {
  const { host, assign } = await start(t);
  const { transport, dataPlane, assignments } = host.node;
  const [own] = assignments!.nodes;
  const others = [8, 9].map((number) => {
    const publicKey = Buffer.alloc(32, number).toString('base64');
    return { ...own!, id: `node${number}`, address: `127.0.0.${number}`, publicKey };
  });
  for (const count of [2, 0, 1, 2]) {
    const peers = others.slice(0, count);
    await assign({ nodes: [own!, ...peers], services: SERVICES.slice(0, count) });
    t.same(
      transport.encryption.status().map(({ peerId }) => peerId),
      peers.map(({ id }) => id),
    );
    t.equal((await dataPlane.status()).services, count);
  }
});

test('a node takes each gossip key, and saves its assignments without keys and secrets', async (t) => {
  const { host, assign, restart } = await start(t);
  for (const id of ['aaaaaaaaaa', 'bbbbbbbbbb']) {
    const key = Buffer.alloc(32, id).toString('base64');
    const data = btoa(`the secret of ${id}`);
    await assign({ gossipKeys: { mode: 'strict', keys: [{ id, key }] }, contents: [{ id, data }] });
    t.same(host.node.gossip.keys.report, { mode: 'strict', ids: [id] });
    const saved = readFileSync(`${host.directory}/state/assignments.json`, 'utf8');
    t.same(
      [NETWORK.subnet, key, data].filter((text) => saved.includes(text)),
      [NETWORK.subnet],
    );
  }
  await restart();
  t.same(host.node.gossip.keys.report, { mode: 'strict', ids: ['bbbbbbbbbb'] });
});

test('a node trusts the root CAs of its assignments', async (t) => {
  const { host } = await start(t);
  const assignments = host.node.assignments!;
  const { certificate: next } = await MAKER.newRoot(Date.now());
  const trust = `${assignments.certificate.trust}\n${next}`;
  host.lifecycle.assign({ ...assignments, certificate: { ...assignments.certificate, trust } });
  await t.resolves(
    eventually('it trusts both', async () => host.node.caller.trust === trust || undefined),
  );
});
