import { test } from 'tap';
import { parseIp } from '../../../src/core/net/ip.ts';
import { PROTO_ICMP, PROTO_ICMPV6, PROTO_TCP, PROTO_UDP } from '../../../src/core/net/packet.ts';
import { type FlowNames, flowPage } from '../../../src/features/diagnostics/flow-report.ts';
import type { FlowRequest, FlowView } from '../../../src/protocol/messages/diagnostic-messages.ts';
import type { FlowRecord } from '../../../src/routing-mesh/flow-listing.ts';

const APP = 4097;
const OTHER = 4098;
const NAMES: FlowNames = {
  networks: [
    { id: 'app', name: 'app', vni: APP, ingress: false },
    { id: 'other', name: 'other', vni: OTHER, ingress: false },
  ],
  services: [
    { id: 'web', name: 'web', vips: [] },
    {
      id: 'db',
      name: 'db',
      vips: [{ networkId: 'app', address: '10.0.1.2' }],
      ingressVip: '10.0.0.9',
    },
  ],
  tasks: [{ id: 'db-6', name: 'db.1' }],
  endpoints: [
    endpoint('app', 'web', 5),
    endpoint('app', 'db', 6),
    endpoint('app', 'web', 7),
    endpoint('other', 'web', 5),
    endpoint('other', 'web', 6),
  ],
};

function endpoint(networkId: string, serviceId: string, host: number) {
  const addresses = { address: parseIp(`10.0.1.${host}`), address6: parseIp(`fd00::${host}`) };
  return { networkId, serviceId, taskId: `${serviceId}-${host}`, ...addresses };
}

/** Parses `source port destination port` before and after NAT. */
function tuples(before: string, after = before) {
  const [source = '', sourcePort, destination = '', destinationPort] = before.split(' ');
  const [newSource = '', newSourcePort, newDestination = '', newDestinationPort] = after.split(' ');
  return {
    ...{ protocol: PROTO_TCP, scope: APP, outScope: APP },
    ...{ source: parseIp(source), sourcePort: Number(sourcePort) },
    ...{ destination: parseIp(destination), destinationPort: Number(destinationPort) },
    ...{ newSource: parseIp(newSource), newSourcePort: Number(newSourcePort) },
    ...{ newDestination: parseIp(newDestination), newDestinationPort: Number(newDestinationPort) },
  };
}

type Tuples = ReturnType<typeof tuples>;

function flow(fields: Tuples & Partial<FlowRecord>): FlowRecord {
  const times = { ageMs: 90_000, idleMs: 60_000 };
  return {
    kind: 'forward',
    state: 'established',
    gone: false,
    vtep: 0,
    vtepPort: 0,
    attempt: 0,
    ...times,
    ...fields,
  };
}

/** Returns a source whose entry in slot n has forwarded n + 1 packets of 100 bytes. */
function sourceOf(
  flows: readonly FlowRecord[],
  entries: readonly (Tuples & Partial<EntryRecord>)[],
) {
  return {
    capacity: flows.length,
    read: (slot: number) => flows[slot],
    entries: () =>
      entries.map((entry, slot) => ({
        slot,
        icmpType: 0,
        idleMs: 500,
        ...sent(slot + 1),
        ...entry,
      })),
  };
}

const sent = (packets: number) => ({ packets, bytes: packets * 100 });

function pageOf(source: ReturnType<typeof sourceOf>, request: Partial<FlowRequest> = {}) {
  return flowPage(source, NAMES, { limit: 100, cursor: 0, ...request }, 0);
}

const TO_VIP = tuples('10.0.1.5 40000 10.0.1.2 80', '10.0.1.5 40001 10.0.1.6 8080');
const FROM_VIP = tuples('10.0.1.6 8080 10.0.1.5 40001', '10.0.1.2 80 10.0.1.5 40000');

test('a balanced flow shows the traffic of both entries and the time since the latest packet', (t) => {
  const { flows } = pageOf(sourceOf([flow(TO_VIP)], [{ ...FROM_VIP, idleMs: 20 }, TO_VIP]));
  t.equal(flows.length, 1, 'the entries are no flows of their own');
  t.has(flows[0], { way: 'vip', ageMs: 90_000, idleMs: 20 });
  t.strictSame(flows[0]?.fastPath, { toBackend: sent(2), toClient: sent(1) });
  t.end();
});

test('a flow shows only the directions that have an entry', (t) => {
  const idle = flow(tuples('10.0.1.7 40000 10.0.1.2 80', '10.0.1.7 40000 10.0.1.6 8080'));
  const { flows } = pageOf(sourceOf([flow({ ...TO_VIP, idleMs: 10 }), idle], [TO_VIP]));
  t.strictSame(
    flows.map(({ fastPath, idleMs }) => [fastPath, idleMs]),
    [
      [{ toBackend: sent(1) }, 10],
      [undefined, 60_000],
    ],
  );
  t.end();
});

test('published and return flows find their entries', (t) => {
  const published = {
    ...tuples('192.0.2.1 5000 10.0.0.9 80', '192.0.2.1 5000 10.0.1.6 8080'),
    scope: 0,
  };
  const reply = {
    ...tuples('10.0.1.6 8080 192.0.2.1 5000', '10.0.0.9 80 192.0.2.1 5000'),
    outScope: 0,
  };
  const returned = tuples('10.0.1.6 8080 192.0.2.2 6000');
  const source = sourceOf(
    [flow(published), flow({ ...returned, kind: 'return', outScope: 0 })],
    [published, reply, returned, tuples('192.0.2.2 6000 10.0.1.6 8080')],
  );
  t.strictSame(
    pageOf(source).flows.map(({ way, fastPath }) => [way, fastPath]),
    [
      ['published', { toBackend: sent(1), toClient: sent(2) }],
      ['return', { toBackend: sent(4), toClient: sent(3) }],
    ],
  );
  t.end();
});

test('a connection between two endpoints is listed once, with the lower port as its backend', (t) => {
  const source = sourceOf(
    [],
    [
      tuples('10.0.1.6 5432 10.0.1.5 41000'),
      { ...tuples('10.0.1.5 41000 10.0.1.6 5432'), idleMs: 30 },
    ],
  );
  const expected = {
    ...{ way: 'direct', protocol: 'tcp', client: '10.0.1.5:41000', backend: '10.0.1.6:5432' },
    ...{ service: 'db', taskId: 'db-6', task: 'db.1', network: 'app' },
    ...{ state: 'established', gone: false, ageMs: 30, idleMs: 30 },
    fastPath: { toBackend: sent(2), toClient: sent(1) },
  };
  t.strictSame(pageOf(source), { flows: [expected] });
  t.end();
});

test('the sender of echo requests is the client of a ping', (t) => {
  const source = sourceOf(
    [],
    [
      { ...tuples('10.0.1.6 7 10.0.1.5 7'), protocol: PROTO_ICMP, icmpType: 0 },
      { ...tuples('10.0.1.5 7 10.0.1.6 7'), protocol: PROTO_ICMP, icmpType: 8 },
      { ...tuples('fd00::7 9 fd00::6 9'), protocol: PROTO_ICMPV6, icmpType: 128 },
    ],
  );
  t.strictSame(
    pageOf(source).flows.map(({ client, state }) => [client, state]),
    [
      ['10.0.1.5:7', 'icmp'],
      ['[fd00::7]:9', 'icmp'],
    ],
  );
  t.end();
});

const MIXED = sourceOf(
  [flow(TO_VIP)],
  [
    tuples('10.0.1.5 41000 10.0.1.6 5432'),
    { ...tuples('10.0.1.6 42000 10.0.1.7 53'), protocol: PROTO_UDP },
    TO_VIP,
    { ...tuples('10.0.1.5 43000 10.0.1.6 80'), scope: OTHER, outScope: OTHER },
    tuples('10.0.1.6 5432 10.0.1.5 41000'),
  ],
);

const clientPorts = (flows: readonly FlowView[]) =>
  flows.map(({ client }) => Number(client.split(':')[1]));

test('the filters select direct flows', (t) => {
  for (const [request, ports] of [
    [{ network: 'other' }, [43_000]],
    [{ service: 'db' }, [40_000, 41_000]],
    [{ service: 'web', network: 'app' }, [42_000]],
    [{ task: 'db.1' }, [40_000, 41_000, 42_000]],
    [{ task: 'web-7' }, [42_000]],
  ] as const) {
    t.same(clientPorts(pageOf(MIXED, request).flows), ports, JSON.stringify(request));
  }
  t.end();
});

test('pages of any size list each flow once', (t) => {
  for (const limit of [1, 2, 3, 4]) {
    const pages: (readonly FlowView[])[] = [];
    for (let cursor: number | undefined = 0; cursor !== undefined; ) {
      const page = pageOf(MIXED, { limit, cursor });
      pages.push(page.flows);
      cursor = page.next;
    }
    t.same(clientPorts(pages.flat()), [40_000, 41_000, 42_000, 43_000]);
    t.equal(pages.length, Math.ceil(4 / limit));
  }
  t.end();
});
