// Real nodes with all features in this process: gossip, queries and VXLAN on loopback, and socket
// pairs in place of TAPs. The test takes the leader's place. A test file that imports this module
// needs a process of its own.

import { closeSync, mkdirSync, mkdtempSync, readSync, rmSync, writeSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { Hono } from 'hono';
import type { Test } from 'tap';
import { type Log, SILENT_LOG } from '../../../src/core/capabilities.ts';
import { formatIpv4, parseIpv4 } from '../../../src/core/net/address.ts';
import { ETHERTYPE_IPV4, PROTO_UDP } from '../../../src/core/net/packet.ts';
import { Scope } from '../../../src/core/scope.ts';
import { FEATURES } from '../../../src/features/feature-list.ts';
import { describeHost, type HostOptions } from '../../../src/host/host-options.ts';
import { socketPair } from '../../../src/io/linux/fd-queue.ts';
import { VNET_HEADER_BYTES } from '../../../src/io/linux/tap.ts';
import { Metrics } from '../../../src/io/metrics.ts';
import { systemScope } from '../../../src/io/system.ts';
import type { Feature, FeatureHost } from '../../../src/node/feature.ts';
import { NodeCertificate } from '../../../src/node/files/node-certificate.ts';
import { NodeFiles } from '../../../src/node/files/node-files.ts';
import { endpointKey, writeEndpointRecord } from '../../../src/node/gossip/announcements.ts';
import { HostReconciler } from '../../../src/node/host-network/host-reconciler.ts';
import type { Node } from '../../../src/node/node.ts';
import { NodeLifecycle } from '../../../src/node/node-lifecycle.ts';
import { RecoveryWatch } from '../../../src/node/session/recovery-watch.ts';
import { openSystemIo } from '../../../src/node/system-io.ts';
import type { AssignmentSet, NetworkAssignment } from '../../../src/protocol/session-protocol.ts';
import { macOf } from '../../dataplane/frames.ts';
import { eventually } from '../lab/cluster.ts';
import { identityFrom, MAKER } from '../manager/certificates.ts';
import { seededRandom } from '../seed.ts';
import { reservePort } from '../unique.ts';

const RANDOM = seededRandom();

// A node with root's rights would tidy the host's network, so root starts again without them.
if (process.getuid?.() === 0 && process.env.WEFT_TEST_UNPRIVILEGED === undefined) {
  const drop = 'ip link set lo up && exec setpriv --bounding-set=-all --inh-caps=-all "$@"';
  const node = [process.execPath, ...process.execArgv, ...process.argv.slice(1)];
  const env = { ...process.env, WEFT_TEST_UNPRIVILEGED: '1' };
  process.execve?.(
    '/usr/bin/env',
    ['env', 'unshare', '--net', 'sh', '-c', drop, 'sh', ...node],
    env,
  );
}

const ROOT = await MAKER.newRoot(Date.now());

export const NETWORK: NetworkAssignment = {
  id: 'n',
  name: 'lan',
  vni: 4_097,
  subnet: '240.0.1.0/24',
  gateway: '240.0.1.1',
  ingress: false,
};

/** Task without a process, whose frames the test writes and reads. */
export interface LocalTask {
  send(frame: Uint8Array): void;
  /** Waits for the next frame with UDP in IPv4. The switch also sends multicast queries. */
  receive(): Promise<Buffer>;
}

/** Host whose node can stop and start again. */
export class LocalHost {
  readonly id: string;
  readonly address: string;
  readonly directory: string;
  /** Messages that the node has logged as errors. */
  readonly errors: string[] = [];
  readonly #features: readonly Feature[];
  readonly #fds: number[] = [];
  role: 'worker' | 'manager' = 'worker';
  gossipPort = 0;
  dataPathPort = 0;
  lifecycle!: NodeLifecycle;
  #files: NodeFiles | undefined;
  #scope: Scope | undefined;
  #certificate: NodeCertificate | undefined;

  constructor(number: number, features: readonly Feature[]) {
    this.id = `node${number}`;
    this.address = `127.0.0.${number + 1}`;
    this.directory = mkdtempSync(`${tmpdir()}/weft-local-`);
    this.#features = features;
    for (const name of ['state', 'run']) mkdirSync(`${this.directory}/${name}`);
  }

  get node(): Node {
    return this.lifecycle.node;
  }

  async start(): Promise<void> {
    const { id: nodeId, address: advertiseAddress, directory } = this;
    const log: Log = {
      ...SILENT_LOG,
      error: (fields, message) => this.errors.push(`${message} ${JSON.stringify(fields)}`),
    };
    this.#scope ??= systemScope(log);
    const scope = this.#scope;
    const base = { scope, random: RANDOM };
    const never = () => Promise.reject(new Error('there is no manager'));
    this.gossipPort ||= await reservePort();
    this.dataPathPort ||= await reservePort();
    this.#files ??= new NodeFiles(`${directory}/state`, log);
    this.#certificate ??= new NodeCertificate(
      { ...base, file: this.#files.certificate, renew: never, changed() {} },
      await identityFrom(ROOT, { nodeId }),
    );
    const { gossipPort, dataPathPort } = this;
    const encryptionKey = await this.#files.encryptionKey.load();
    this.lifecycle = await NodeLifecycle.start(
      {
        ...base,
        scope: new Scope(scope),
        io: await openSystemIo(log, {
          stateDir: `${directory}/state`,
          runDir: `${directory}/run`,
          netnsPrefix: 'weft-local',
        }),
        certificate: this.#certificate,
        recoveries: new RecoveryWatch({ scope, ask: never, onFollow: never }, undefined),
        reconciler: new HostReconciler({ scope, takeChanges: () => [] }),
        engine: undefined,
        managerState: () => 'none',
        unknownInterfaces: () => [],
        onAssigned: async () => {},
        onRemoved() {},
        onPeerFailed() {},
        onFailure: (error) => this.errors.push(String(error)),
      },
      {
        identity: {
          ...{ clusterId: 'cluster1', nodeId, role: this.role, advertiseAddress },
          ...{ gossipPort, dataPathPort, listenAddress: '0.0.0.0:2377', managers: [] },
          generation: Date.now(),
        },
        description: describeHost({ hostname: nodeId } as HostOptions, encryptionKey),
        encryptionKey,
        gossipKeyFile: this.#files.gossipKeys,
        assignmentFile: this.#files.assignments,
        stateDir: `${directory}/state`,
        runDir: `${directory}/run`,
        underlayMtuBytes: 1_500,
        isAddressMissing: false,
        packetThreads: 1,
        udpSegmentation: false,
        fastPath: 'off',
        recorderBytes: 1024 * 1024,
      },
      this.#features,
    );
  }

  /** Applies assignments, and waits until the node has done so. */
  async assign(assignments: Omit<AssignmentSet, 'nodeId' | 'certificate'>): Promise<void> {
    const { issuerPublicKey, trustRoot: trust } = this.#certificate!.description;
    const certificate = { role: 'worker', issuerPublicKey, trust } as const;
    this.lifecycle.assign({ ...assignments, nodeId: this.id, certificate });
    await this.node.work.idle;
  }

  /** Adds an endpoint on {@link NETWORK}, and waits until all nodes know it. */
  async addTask(name: string, text: string): Promise<LocalTask> {
    const [own, far] = socketPair();
    this.#fds.push(own, far);
    const [serviceId = ''] = name.split('.');
    const place = { address: parseIpv4(text), mac: macOf(`${text}:0`), serviceId };
    const port = { id: 1_000 + far, fds: [far], vni: NETWORK.vni, ...place };
    await this.node.dataPlane.apply([{ kind: 'addPort', ...port }]);
    const record = { ...place, networkId: NETWORK.id, taskId: name, names: [name], primary: true };
    const value = writeEndpointRecord({ ...record, state: 'active' });
    this.node.peers.announce(endpointKey(NETWORK.id, formatIpv4(place.address)), value);
    await this.node.settled([]);
    return {
      send: (frame) => writeSync(own, Buffer.concat([Buffer.alloc(VNET_HEADER_BYTES), frame])),
      receive: () =>
        eventually(`${name} gets a frame`, async () => {
          const frame = readFrame(own);
          return frame?.readUInt16BE(12) === ETHERTYPE_IPV4 && frame[23] === PROTO_UDP
            ? frame
            : undefined;
        }),
    };
  }

  /** Calls a route of a feature, as the agent's socket would. */
  async request(path: string): Promise<Response> {
    const host = { isInCluster: () => true } as FeatureHost;
    const app = new Hono();
    for (const one of this.#features) {
      if (one.routes)
        app.route(
          '/',
          one.routes(() => this.node.features.use(one), host),
        );
    }
    return await app.request(path);
  }

  /** Returns the samples of the features' metrics. */
  async metrics(): Promise<string[]> {
    const metrics = new Metrics();
    for (const one of this.#features)
      one.metrics?.(
        metrics,
        () => this.node.features.use(one),
        () => undefined,
      );
    return (await metrics.text()).split('\n').filter((line) => line.startsWith('weft_'));
  }

  async remove(): Promise<void> {
    if (this.node.scope.isClosed) await this.start();
    await this.lifecycle.leave();
    await this.#scope?.close();
    this.#files?.close();
    for (const fd of this.#fds) closeSync(fd);
    rmSync(this.directory, { recursive: true });
  }
}

/** Starts nodes that know each other and have `assignments`. They leave when the test ends. */
export async function localNodes(
  t: Test,
  count: number,
  assignments: Partial<AssignmentSet> = {},
  features: readonly Feature[] = FEATURES,
): Promise<LocalHost[]> {
  const hosts = Array.from({ length: count }, (_, index) => new LocalHost(index + 1, features));
  for (const host of hosts) {
    await host.start();
    t.teardown(() => host.remove());
  }
  const all = {
    ...{ clusterId: 'cluster1', managers: [], services: [], tasks: [] },
    // Without an ingress network, a node creates no `weft0`.
    ingressAddress: '240.0.0.2',
    networks: [NETWORK],
    nodes: hosts.map(({ id, address, dataPathPort, node }) => {
      return { id, address, dataPathPort, publicKey: node.options.description.publicKey! };
    }),
    gossipSeeds: hosts.map(({ address, gossipPort }) => `${address}:${gossipPort}`),
    ...assignments,
  };
  await Promise.all(hosts.map((host) => host.assign(all)));
  const knowsAll = ({ node }: LocalHost) => [...node.view.hosts()].length === count;
  await eventually('all nodes know each other', async () => hosts.every(knowsAll) || undefined);
  return hosts;
}

function readFrame(fd: number): Buffer | undefined {
  const buffer = Buffer.alloc(2_048);
  try {
    return buffer.subarray(VNET_HEADER_BYTES, readSync(fd, buffer));
  } catch (error) {
    if ((error as NodeJS.ErrnoException).code === 'EAGAIN') return undefined;
    throw error;
  }
}
