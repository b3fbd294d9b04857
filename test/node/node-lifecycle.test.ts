import { existsSync, rmSync, writeFileSync } from 'node:fs';
import { setImmediate } from 'node:timers/promises';
import { test } from 'tap';
import type { Feature } from '../../src/node/feature.ts';
import { eventually } from '../support/lab/cluster.ts';
import { localNodes } from '../support/sim/local-nodes.ts';

const PHASES = [
  ...['open', 'loadSaved', 'restore', 'forwarding', 'start', 'define', 'defined', 'published'],
  ...['handOver', 'leave'],
];

function spy(name: string, calls: string[]): Feature {
  return {
    name,
    create(_node, scope) {
      scope.defer(() => calls.push(`${name} close`));
      const hooks = PHASES.map((phase) => [phase, async () => void calls.push(`${name} ${phase}`)]);
      return { api: undefined, ...Object.fromEntries(hooks) };
    },
  };
}

const both = (...phases: string[]) => phases.flatMap((phase) => [`a ${phase}`, `b ${phase}`]);

test('features follow the start, assignments, a restart and the leave in order', async (t) => {
  const calls: string[] = [];
  const [host] = await localNodes(t, 1, {}, [spy('a', calls), spy('b', calls)]);
  t.strictSame(
    calls.splice(0),
    both('open', 'loadSaved', 'restore', 'forwarding', 'start', 'define', 'defined', 'published'),
  );
  await host!.lifecycle.close();
  t.strictSame(calls.splice(0), [...both('handOver'), 'b close', 'a close']);
  await host!.start();
  t.strictSame(
    calls.splice(0),
    both('open', 'define', 'defined', 'loadSaved', 'restore', 'forwarding', 'published', 'start'),
  );
  await host!.lifecycle.leave();
  t.strictSame(calls.splice(0), [...both('handOver'), 'b leave', 'a leave', 'b close', 'a close']);
  t.notOk(existsSync(`${host!.directory}/state/assignments.json`));
  t.strictSame(host!.errors, []);
});

test('a feature that cannot stop does not keep the node from freeing its ports', async (t) => {
  let isStuck = true;
  const fail = async () => {
    if (isStuck) throw new Error('stuck');
  };
  const stuck: Feature = {
    name: 'stuck',
    create(_node, scope) {
      scope.defer(fail);
      return { api: undefined, handOver: fail };
    },
  };
  const [host] = await localNodes(t, 1, {}, [stuck]);
  await t.rejects(host!.lifecycle.close(), /stuck/);
  isStuck = false;
  await t.resolves(host!.start());
});

test("a feature's findings and failing loops are problems of the node", async (t) => {
  let isBroken = true;
  const broken: Feature = {
    name: 'broken',
    create(_node, scope) {
      const loop = scope.loop('polling', () => {
        if (isBroken) throw new Error('no socket');
      });
      return { api: undefined, start: () => loop.wake(), problems: () => ['Replace the cable'] };
    },
  };
  const [host] = await localNodes(t, 1, {}, [broken]);
  const problems = (count: number) =>
    eventually(`the node has ${count} problems`, async () => {
      const all = host!.node.problems;
      return all.length === count ? all : undefined;
    });
  t.strictSame(await problems(2), ['Replace the cable', 'The job "polling" fails: no socket']);
  isBroken = false;
  t.strictSame(await problems(1), ['Replace the cable']);
});

test('a node confirms a revision only after all its steps and features', async (t) => {
  let gate: PromiseWithResolvers<void> | undefined;
  const seen: number[] = [];
  const slow: Feature = {
    name: 'slow',
    create(node) {
      const look = () => void seen.push(node.revision.report().revision);
      return { api: undefined, defined: look, published: look, applied: () => gate?.promise };
    },
  };
  const [host] = await localNodes(t, 1, {}, [slow]);
  const { node, lifecycle } = host!;
  const assign = async (rulesRevision: number) => {
    seen.length = 0;
    lifecycle.assign({ ...node.assignments!, rulesRevision });
    await node.work.idle;
    await setImmediate();
    return [...seen, node.revision.report().revision];
  };
  t.strictSame(await assign(7), [0, 0, 7]);
  gate = Promise.withResolvers();
  t.strictSame(await assign(8), [7, 7, 7]);
  gate.resolve();
  await setImmediate();
  t.strictSame(node.revision.report(), { revision: 8 });
});

test('a node with damaged assignments restores nothing until the leader answers', async (t) => {
  const calls: string[] = [];
  const [host] = await localNodes(t, 1, {}, [spy('a', calls)]);
  const assignments = host!.node.assignments!;
  const restart = async (damaged?: string) => {
    await host!.lifecycle.close();
    if (damaged) writeFileSync(`${host!.directory}/state/${damaged}`, '');
    calls.length = 0;
    await host!.start();
  };
  for (const damaged of ['assignments.json', undefined]) {
    await restart(damaged);
    t.strictSame([calls, host!.node.dataPlane.isServing], [['a open'], false]);
    t.match(host!.node.problems, [/lost its saved assignments/]);
  }
  t.strictSame(host!.node.leader.likelyManagers, []);
  host!.role = 'manager';
  await restart();
  t.strictSame(host!.node.leader.likelyManagers, [`${host!.address}:2377`]);
  await host!.assign(assignments);
  await host!.assign({ ...assignments, rulesRevision: 7 });
  await eventually('applied', async () => host!.node.revision.report().revision === 7 || undefined);
  t.strictSame(calls.slice(1, 5), ['a define', 'a defined', 'a loadSaved', 'a restore']);
  t.strictSame(host!.node.problems, []);

  await restart('gossip-keys.json');
  t.ok(host!.node.dataPlane.isServing);
  t.notOk(host!.node.peers.isStarted, 'lost keys do not mean plaintext');
  await host!.assign(assignments);
  t.ok(host!.node.peers.isStarted);

  await t.rejects(restart('address-leases.json'), /it is empty; stop the containers/);
  rmSync(`${host!.directory}/state/address-leases.json`);
  await restart('assignments.json');
  await host!.lifecycle.leave();
  t.ok(calls.includes('a restore'), 'a leave finds what it must remove');
  t.strictSame(host!.errors, []);
});
