// Tests the admission and the drain of a task without published ports, with real sockets.

import { type Test, test } from 'tap';
import { SILENT_LOG } from '../../../src/core/capabilities.ts';
import { parseIpv4 } from '../../../src/core/net/address.ts';
import type { DataPlaneStatus } from '../../../src/dataplane/commands.ts';
import { type Lend, lendOnce } from '../../../src/io/linux/netns-descriptors.ts';
import { SYSTEM_SOCKETS } from '../../../src/node/common/socket-tables.ts';
import { writeEndpointRecord } from '../../../src/node/gossip/announcements.ts';
import { EndpointIndex } from '../../../src/node/gossip/endpoint-index.ts';
import { TaskFlows, waitUntilUnused } from '../../../src/node/tasks/task-flows.ts';
import type { TaskAssignment } from '../../../src/protocol/session-protocol.ts';
import { shellTask } from '../../runtime/fixtures.ts';
import { eventually } from '../../support/lab/cluster.ts';
import { canMakeLab, Lab } from '../../support/lab/lab.ts';
import { Lines } from '../../support/lab/lines.ts';

const skip = !canMakeLab() && 'needs root';
/** Program that runs each line of its input, and then prints `done`. */
const PROGRAM = `
  const net = require('node:net');
  const done = () => console.log('done');
  const listen = (port, host) => net.createServer((one) => one.resume()).listen(port, host, done);
  let client;
  require('node:readline').createInterface({ input: process.stdin }).on('line', (line) => eval(line));
  done();`;

/** Starts a task whose only sibling listens on `listens`. `steps` records the announcements. */
async function start(t: Test, listens: readonly number[], fields: Partial<TaskAssignment> = {}) {
  const lab = new Lab();
  const stop = new AbortController();
  t.teardown(async () => {
    stop.abort();
    await lab.close();
  });
  const child = lab.spawn(lab.addHost('task'), [process.execPath, '-e', PROGRAM]);
  const lines = new Lines(child);
  await lines.next();
  const run = async (line: string): Promise<void> => {
    child.stdin?.write(`${line}\n`);
    await lines.next();
  };
  const attachments = [{ networkId: 'app', address: '10.0.1.3' }];
  const task = shellTask('', { attachments, stopGraceMs: 600_000, ...fields });
  const view = new EndpointIndex('self');
  const value = writeEndpointRecord({
    ...{ networkId: 'app', address: parseIpv4('10.0.1.4'), mac: 0x0242_0a00_0104, listens },
    ...{ serviceId: task.serviceId, taskId: 'sibling', state: 'active', primary: true },
  });
  view.change({ node: 'self', added: [{ key: 'sibling', value }], changed: [], removed: [] });
  const steps: string[] = [];
  const directory = `/proc/${child.pid}`;
  const service = { id: task.serviceId, name: task.serviceName, vips: [], ports: [] };
  const flows = new TaskFlows({
    sockets: SYSTEM_SOCKETS,
    log: SILENT_LOG,
    view,
    known: { task: () => task, service: () => service },
    dataPlane: { status: async () => ({}) as DataPlaneStatus },
    announceState: (_, state) => void steps.push(state),
    settled: async () => [],
    closePorts: () => {},
    setListens: (_, ports) => void steps.push(`listens ${ports}`),
    isLookedUp: () => false,
    delayStart: () => undefined,
    delayStop: async () => steps.push('delayed') > 0,
    processDirectory: () => directory,
    isRunning: () => true,
    signal: stop.signal,
  });
  const seen = (step: string) => eventually(step, async () => steps.includes(step) || undefined);
  return { child, flows, task, directory, steps, run, seen, view };
}

test('a task of a service without listeners is active at once', { skip }, async (t) => {
  const { flows, task, directory, steps, run, seen } = await start(t, []);
  t.equal(flows.untilListening(task, directory), undefined);
  flows.begin(task.id);
  t.same(steps, ['active']);
  await run(`listen(9000, '127.0.0.1')`);
  await run('listen(80)');
  t.ok(await seen('listens 80'), 'a later port is announced, but no port on loopback');
});

test("a task waits for its sibling's ports, and for any ephemeral port", { skip }, async (t) => {
  const { flows, task, directory, steps, run, seen } = await start(t, [80, 81, 40_000]);
  const listening = flows.untilListening(task, directory);
  await run('listen(80)');
  await seen('listens 80');
  await run('listen(81)');
  await seen('listens 80,81');
  t.notOk(steps.includes('active'));
  await run('listen(50000)');
  await listening;
  t.same(steps.slice(-2), ['listens 80,81,50000', 'active']);
});

test('a drain waits for the clients of an unpublished port', { skip }, async (t) => {
  const { child, flows, task, run } = await start(t, [80]);
  await run('listen(80)');
  await run(`client = net.connect(80, '127.0.0.1', done)`);
  const steps: string[] = [];
  const ended = flows.end(task).then(() => steps.push('drained'));
  // The client outlasts the drain's minimum time.
  await run('setTimeout(done, 1000)');
  steps.push('closed');
  child.stdin?.write('client.end(done)\n');
  await ended;
  t.same(steps, ['closed', 'drained']);
});

test('a drain waits for the data of a socket that the task has closed', { skip }, async (t) => {
  const { directory, run } = await start(t, [80]);
  const { signal } = new AbortController();
  const left = (boundMs: number) =>
    waitUntilUnused(directory, {
      sockets: SYSTEM_SOCKETS,
      ports: [80],
      quietMs: 100,
      boundMs,
      signal,
    });
  // The response exceeds the window of a client that does not read.
  const respond = `(one) => one.end(Buffer.alloc(30_000), () => { one.destroy(); done(); })`;
  const smallWindow = `require('node:fs').writeFileSync('/proc/sys/net/ipv4/tcp_rmem', '4096 4096 4096')`;
  await run(`${smallWindow}; net.createServer(${respond}).listen(80, done)`);
  await run(`client = net.connect(80, '127.0.0.1').pause()`);
  t.equal(await left(0), 1);
  await run(`client.resume().on('end', done)`);
  t.equal(await left(600_000), 0);
});

test('sock_diag finds the connections of a task, or else /proc does', { skip }, async (t) => {
  const { directory, run } = await start(t, [80]);
  const exec = `require('node:child_process').execSync`;
  await run(`listen(80, '127.0.0.1')`);
  await run(`listen(81, '::1')`);
  await run(`listen(82, '127.0.0.1')`);
  await run(`net.connect(80, '127.0.0.1', done)`);
  await run(`net.connect(81, '::1', done)`);
  const rule = 'add rule ip t c tcp dport 82 tcp flags == ack drop';
  const chain = 'add chain ip t c { type filter hook input priority 0; }';
  await run(`${exec}("nft 'add table ip t; ${chain}; ${rule}'"); done()`);
  await run(`net.connect(82, '127.0.0.1', done)`);
  // Only the lent socket leads to the task: the files of this directory do not exist.
  const lend: Lend = (_, wanted, work) => lendOnce(`${directory}/ns/net`, wanted, work);
  const found = await SYSTEM_SOCKETS.connectionsOf('/proc/0', lend);
  const refuse = () => Promise.reject(new Error('The kernel lacks tcp_diag'));
  t.same(await SYSTEM_SOCKETS.connectionsOf(directory, refuse), found);
  t.same(
    found.filter(({ localPort }) => localPort < 100).sort((a, b) => a.localPort - b.localPort),
    [80, 81, 82].map((localPort) => ({ localPort, isHalfOpen: localPort === 82 })),
  );
});

test('only a listening task that the API has dropped waits for proxies', { skip }, async (t) => {
  const cases = [
    ['an update', 'shutdown', 'listen(80)', true, true],
    ['a scale-down', 'remove', 'listen(80)', true, true],
    ['an unhealthy task', 'running', 'listen(80)', true, false],
    ['a task without a port', 'shutdown', 'done()', true, false],
    ['the last backend', 'shutdown', 'listen(80)', false, false],
  ] as const;
  for (const [name, desiredState, line, hasSibling, waits] of cases) {
    const { flows, task, steps, run, view } = await start(t, [80], { desiredState });
    if (!hasSibling) view.drop('self');
    await run(line);
    await flows.end(task);
    t.same(steps, waits ? ['draining', 'delayed'] : ['draining'], name);
  }
});

test('the first healthy task is active before it counts as running', { skip }, async (t) => {
  const hostPorts = [{ protocol: 'tcp', publishedPort: 80, targetPort: 80 }] as const;
  for (const listens of [true, false]) {
    const { flows, task, directory, steps, run, view } = await start(t, [], { hostPorts });
    view.change({ node: 'self', added: [], changed: [], removed: ['sibling'] });
    if (listens) await run('listen(80)');
    await flows.untilListening(task, directory, true);
    t.same(steps, listens ? ['listens 80', 'active'] : [], 'only a listener makes it active');
  }
});

test('a first container with a published port starts until its own program listens', {
  skip,
}, async (t) => {
  const hostPorts = [{ protocol: 'tcp', publishedPort: 80, targetPort: 80 }] as const;
  const { flows, task, directory, steps, run, view } = await start(t, [], {
    hostPorts,
    runtime: 'docker',
  });
  view.change({ node: 'self', added: [], changed: [], removed: ['sibling'] });
  await run("listen(40000, '127.0.0.11')");
  t.same(
    await SYSTEM_SOCKETS.listeningOf(directory),
    { all: [], reachable: [] },
    "the engine's resolver does not count",
  );
  const started = flows.untilListening(task, directory)?.then(() => steps.push('running'));
  await run('listen(80)');
  await started;
  t.same(steps, ['listens 80', 'active', 'running']);
});
