// Standalone data plane for a lab host, without agent, gossip or manager. Takes its forwarding
// tables as JSON in argv[2]. Prints "ready", then prints its counters for each line on stdin. Exits
// when stdin closes.

import { createInterface } from 'node:readline';
import { SILENT_LOG } from '../../../src/core/capabilities.ts';
import { macOfIpv4, parseCidr, parseIpv4, parseMac } from '../../../src/core/net/address.ts';
import type { DataPlaneCommand } from '../../../src/dataplane/commands.ts';
import { DataPlane } from '../../../src/dataplane/data-plane.ts';
import { SLOT_OF_OTHERS } from '../../../src/dataplane/peer-counters.ts';
import { systemTables } from '../../../src/dataplane/table-files.ts';
import { configureInterface } from '../../../src/io/linux/netns.ts';
import { openSharedPort } from '../../../src/io/linux/shared-port.ts';
import { TapOpener } from '../../../src/io/linux/tap-opener.ts';
import { SYSTEM_RANDOM, systemScope } from '../../../src/io/system.ts';
import { Encryption } from '../../../src/node/underlay/encryption.ts';
import { PathMonitor } from '../../../src/node/underlay/path-monitor.ts';
import { VXLAN_PORT } from '../../../src/vxlan/header.ts';

/** Forwarding tables and settings of a data plane under test. Addresses are strings. */
export interface HostTables {
  readonly vtep: string;
  readonly vni: number;
  readonly subnet: string;
  readonly gateway: string;
  /** TAPs to create. Each TAP becomes `eth0` of its network namespace. */
  readonly ports: readonly { readonly netns: string; readonly address: string }[];
  readonly peers: readonly string[];
  readonly endpoints: readonly {
    readonly address: string;
    readonly vtep: string;
    readonly mac?: string;
  }[];
  readonly flowFile: string;
  /** MTU of the TAPs. Defaults to 1450. */
  readonly mtuBytes?: number;
  /**
   * Keys that enable encryption: this host's private key, and the public keys in the order of
   * `peers`.
   */
  readonly encryption?: { readonly privateKey: string; readonly publicKeys: readonly string[] };
  /** MTU of the underlay. Defaults to 1500. */
  readonly linkMtuBytes?: number;
  /** Number of packet threads. Defaults to 1. */
  readonly threads?: number;
}

const tables = JSON.parse(process.argv[2] ?? '') as HostTables;
const { linkMtuBytes = 1500, threads = 1 } = tables;
const dataPlane = await DataPlane.start(SYSTEM_RANDOM, {
  vtepAddress: parseIpv4(tables.vtep),
  sockets: openSharedPort(0, VXLAN_PORT, threads),
  linkMtuBytes,
  io: systemTables(tables.flowFile),
  onPath: (event) => paths.handleEvent(event),
  onSecureEvent: (event) => encryption?.receive(event),
  onPortGone: (id) => console.error(`port ${id} is gone`),
  onFailure: (error) => {
    throw error;
  },
});
const scope = systemScope(SILENT_LOG);
const paths = new PathMonitor(
  {
    scope,
    random: SYSTEM_RANDOM,
    apply: (commands) => void dataPlane.apply(commands),
    sentDatagrams: () => dataPlane.peerCounters.total(SLOT_OF_OTHERS, 'datagrams-out'),
  },
  { linkMtuBytes, ipv6: false },
);
const encryption = makeEncryption();
const subnet = parseCidr(tables.subnet);
const gateway = parseIpv4(tables.gateway);
const { vni } = tables;
await dataPlane.apply([
  { kind: 'setNetwork', vni, subnet, gateway, encrypted: tables.encryption !== undefined },
  ...tables.peers.map(
    (peer): DataPlaneCommand => ({ kind: 'setVtep', address: parseIpv4(peer), port: VXLAN_PORT }),
  ),
  ...tables.endpoints.map(({ address, vtep, mac }): DataPlaneCommand => {
    const number = parseIpv4(address);
    return {
      kind: 'setEndpoint',
      vni,
      address: number,
      mac: mac === undefined ? macOfIpv4(number) : parseMac(mac),
      vtep: parseIpv4(vtep),
    };
  }),
]);
paths.follow(
  tables.peers.map((peer) => ({ node: peer, address: parseIpv4(peer), port: VXLAN_PORT })),
);
const opener = new TapOpener();
for (const [index, port] of tables.ports.entries()) {
  const { fds } = await opener.open(`/run/netns/${port.netns}`, 'eth0', threads);
  const address = parseIpv4(port.address);
  const mac = macOfIpv4(address);
  await configureInterface(`/run/netns/${port.netns}`, {
    name: 'eth0',
    address,
    prefix: subnet.prefix,
    mac,
    mtuBytes: tables.mtuBytes ?? 1450,
    gsoMaxBytes: 60_000,
    hasManyQueues: fds.length > 1,
    gateway,
  });
  await dataPlane.apply([{ kind: 'addPort', id: index, fds, vni, address, mac }]);
}
console.log('ready');
for await (const _line of createInterface({ input: process.stdin })) {
  const { rss } = process.memoryUsage();
  const { user, system } = process.cpuUsage();
  const { counters } = dataPlane;
  const framesByThread = counters.byThread('port-frames-in');
  const counted = { traffic: counters.traffic(), drops: counters.drops(), framesByThread };
  console.log(JSON.stringify({ ...counted, rss, cpuSeconds: (user + system) / 1e6 }));
}
await scope.close();
await dataPlane.close();

function makeEncryption(): Encryption | undefined {
  if (tables.encryption === undefined) return undefined;
  const { privateKey, publicKeys } = tables.encryption;
  const made = new Encryption(
    {
      scope,
      random: SYSTEM_RANDOM,
      apply: (commands) => dataPlane.apply(commands),
    },
    { privateKey: Buffer.from(privateKey, 'base64'), clusterId: 'lab', generation: Date.now() },
  );
  made.setPeers(
    tables.peers.map((peer, index) => ({
      nodeId: peer,
      publicKey: Buffer.from(publicKeys[index] ?? '', 'base64'),
      vtep: parseIpv4(peer),
      port: VXLAN_PORT,
    })),
  );
  return made;
}
