import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { type AddressInfo, createServer, type Server } from 'node:net';
import { type Test, test } from 'tap';
import { parseIpv4, parseMac } from '../../../src/core/net/address.ts';
import { SYSTEM_SOCKETS } from '../../../src/node/common/socket-tables.ts';
import {
  type EndpointRecord,
  endpointKey,
  writeEndpointRecord,
} from '../../../src/node/gossip/announcements.ts';
import { EndpointIndex } from '../../../src/node/gossip/endpoint-index.ts';
import {
  expectedPorts,
  followReadiness,
  isReady,
  type PortState,
  type Readiness,
  servedPorts,
} from '../../../src/node/tasks/readiness.ts';
import { reservePort } from '../../support/unique.ts';

const NEVER = new AbortController().signal;
const OWN = `/proc/${process.pid}`;

async function listen(t: Test, host: string, port = 0): Promise<Server> {
  const server = createServer();
  server.listen(port, host);
  await once(server, 'listening');
  t.teardown(() => server.close());
  return server;
}

function portOf(server: Server): number {
  return (server.address() as AddressInfo).port;
}

/** Starts a readiness check on this process's ports. `next` returns the reports one by one. */
function follow(
  ports: readonly number[],
  served: readonly number[] = [],
  { signal = NEVER, isActive = false } = {},
) {
  const reports: Readiness[] = [];
  let wake = (): void => {};
  const done = followReadiness(OWN, {
    sockets: SYSTEM_SOCKETS,
    ports,
    served: () => new Set(served),
    isActive,
    report: (readiness) => {
      reports.push(readiness);
      wake();
    },
    signal,
  });
  const next = async (): Promise<Readiness | undefined> => {
    while (reports.length === 0) {
      await new Promise<void>((resolve) => {
        wake = resolve;
      });
    }
    return reports.shift();
  };
  return { done, next, reports };
}

test('a task that listens on all its ports is ready, on IPv4 or IPv6', async (t) => {
  const four = await listen(t, '127.0.0.1');
  // On a host without IPv6, fall back to the IPv4 listener.
  const six = await listen(t, '::1').catch(() => four);
  const { done, reports } = follow([portOf(six), portOf(four)]);
  await done;
  t.same(reports, [{ isReady: true, closed: [] }]);
});

test('a task that listens on only some of its ports becomes ready, and ports that open later are reported', async (t) => {
  const first = await listen(t, '127.0.0.1');
  const port = await reservePort();
  const { done, next } = follow([portOf(first), port]);
  t.same(await next(), { isReady: true, closed: [port] });
  await listen(t, '127.0.0.1', port);
  t.same(await next(), { isReady: true, closed: [] });
  await done;
});

test("a task is not ready until it listens on the ports that its service's other tasks serve", async (t) => {
  const first = await listen(t, '127.0.0.1');
  const port = await reservePort();
  const { done, next } = follow([portOf(first), port], [port]);
  t.same(
    await next(),
    { isReady: false, closed: [port] },
    'the closed port is reported after a delay',
  );
  await listen(t, '127.0.0.1', port);
  t.same(await next(), { isReady: true, closed: [] });
  await done;
});

test('a task that already gets traffic stays ready after an agent restart', async (t) => {
  const port = await reservePort();
  const controller = new AbortController();
  const { done, next } = follow([port], [port], { signal: controller.signal, isActive: true });
  t.same(await next(), { isReady: true, closed: [port] }, 'closed ports are reported immediately');
  controller.abort();
  await done;
});

test('a readiness check stops when its signal aborts or the task exits', async (t) => {
  const controller = new AbortController();
  const { done, reports } = follow([await reservePort()], [1], { signal: controller.signal });
  controller.abort();
  await done;
  t.same(reports, []);

  const child = spawn(process.execPath, ['--version'], { stdio: 'ignore' });
  const { pid } = child;
  await once(child, 'exit');
  const report = () => t.fail('an exited task must not be reported');
  const served = () => new Set<number>();
  const options = {
    sockets: SYSTEM_SOCKETS,
    ports: [80],
    served,
    isActive: false,
    report,
    signal: NEVER,
  };
  await followReadiness(`/proc/${pid}`, options);
});

test("a new task's readiness waits, up to a timeout, for the ports that its service's other tasks serve", (t) => {
  const state = (changes: Partial<PortState>): PortState => ({
    ports: [80, 443],
    listening: new Set(),
    served: new Set(),
    waitedMs: 0,
    partlyMs: 0,
    ...changes,
  });
  const both = new Set([80, 443]);
  const web = new Set([80]);
  for (const [what, changes, expected] of [
    ['nothing is published', { ports: [] }, true],
    ['nothing listens yet', {}, false],
    ['one of two ports listens, and no task serves the other', { listening: web }, true],
    ['an internal port alone listens', { listening: new Set([3_000]) }, true],
    ['the same, but others serve a port', { listening: new Set([3_000]), served: web }, false],
    ['a port is missing that others serve', { listening: web, served: both }, false],
    ['the same for 9 s', { listening: web, served: both, partlyMs: 9_000 }, false],
    ['the same for 10 s', { listening: web, served: both, partlyMs: 10_000 }, true],
    ['others do not serve the missing one either', { listening: web, served: web }, true],
    ['nothing listens for 59 s', { served: both, waitedMs: 59_000 }, false],
    ['nothing listens for a minute', { served: both, waitedMs: 60_000 }, true],
  ] as const) {
    t.equal(isReady(state(changes)), expected, what);
  }
  t.end();
});

test("servedPorts() returns the ports on which a service's other load-balanced tasks listen", (t) => {
  const view = new EndpointIndex('self');
  const announce = (taskId: string, changes: Partial<EndpointRecord>) => {
    const address = parseIpv4(`10.0.1.${taskId}`);
    const record: EndpointRecord = {
      networkId: 'app',
      address,
      mac: parseMac('02:42:0a:00:01:02'),
      serviceId: 'web',
      taskId,
      state: 'active',
      primary: true,
      ...changes,
    };
    const key = endpointKey('app', taskId);
    const added = [{ key, value: writeEndpointRecord(record) }];
    view.change({ node: 'self', added, changed: [], removed: [] });
  };
  const served = () => [...servedPorts(view, { id: '9', serviceId: 'web' }, [80, 443, 8_080])];
  t.same(served(), []);
  announce('9', {});
  t.same(served(), [], 'the task itself does not count');
  announce('2', { state: 'warm' });
  t.same(served(), []);
  announce('3', { state: 'draining', reserve: true, closedPorts: [[443, 443]] });
  t.same(served(), [80, 8_080], 'a draining reserve still counts');
  announce('4', { closedPorts: [[400, 8_080]] });
  t.same(served(), [80]);
  announce('5', {});
  t.same(served(), [80, 443, 8_080], 'an agent that announces no closed ports');
  announce('6', { serviceId: 'other', listens: [1] });
  announce('2', { state: 'warm', listens: [2] });
  announce('7', { listens: [80, 5_432, 40_001] });
  announce('8', { listens: [5_432, 9_229, 45_002] });
  t.same(
    expectedPorts(view, { id: '9', serviceId: 'web' }, [80]),
    new Set([80, 5_432, -1]),
    'a successor also needs the unpublished ports of most listening siblings, ephemeral ones by count',
  );
  t.end();
});
