import { closeSync } from 'node:fs';
import type { Log } from '../core/capabilities.ts';
import { formatIpPort, type Ip } from '../core/net/ip.ts';
import { RecorderMemory } from '../dataplane/capture/capture-memory.ts';
import { PacketThread } from '../dataplane/packet-thread.ts';
import { systemTables } from '../dataplane/table-files.ts';
import { SYSTEM_DISK } from '../io/disk.ts';
import { hostResolverAddresses } from '../io/host-resolvers.ts';
import { FdStore, openSpare } from '../io/linux/fd-store.ts';
import { canHaveIpv6, configureInterface } from '../io/linux/netns.ts';
import { SYSTEM_NETWORK } from '../io/linux/network.ts';
import { openSharedPort } from '../io/linux/shared-port.ts';
import { TapOpener } from '../io/linux/tap-opener.ts';
import { runCommand } from '../io/process.ts';
import { readHostSubnets } from '../io/routing/host-subnets.ts';
import { setUpMulticast } from '../io/routing/multicast-interface.ts';
import { ProcessRuntime } from '../runtime/process-runtime.ts';
import { SecretStore } from '../runtime/secret-store.ts';
import { SYSTEM_SOCKETS } from './common/socket-tables.ts';
import { readHostResolvConf } from './dns/host-resolver.ts';
import { DnsServer } from './dns/server/dns-server.ts';
import { flowFileIn, removeFlowFiles, watchRoom } from './files/flow-file.ts';
import { closedInterfaces } from './host-network/closed-interfaces.ts';
import { HOST_DEVICE, HostInterface } from './host-network/host-interface.ts';
import { InterfaceNames } from './host-network/interface-names.ts';
import type { HostNetwork, NodeIo } from './node-io.ts';
import { EndpointInterfaces } from './tasks/endpoint-interfaces.ts';
import type { RuntimeIo } from './tasks/node-tasks.ts';
import { setSourceRoute } from './tasks/source-route.ts';
import { FastPath } from './underlay/fast-path.ts';
import { QueueDrops } from './underlay/queue-drops.ts';
import type { DataPlaneIo } from './underlay/underlay.ts';

export interface SystemIoOptions {
  readonly stateDir: string;
  readonly runDir: string;
  readonly netnsPrefix: string;
  /** Preloaded packet threads, as many as the node uses. */
  readonly threads?: readonly PacketThread[] | undefined;
}

/** Connects to the fd store of the run directory, and returns the I/O of this host for one node. */
export async function openSystemIo(log: Log, options: SystemIoOptions): Promise<NodeIo> {
  const fdStore = await FdStore.open(log, options.runDir);
  const spareFd = openSpare(fdStore, 'endpoints');
  const opener = new TapOpener(fdStore);
  return {
    network: SYSTEM_NETWORK,
    disk: SYSTEM_DISK,
    runtime: systemRuntime(log, options),
    host: { ...systemHost(opener), fdStore, spareFd },
    dataPlane: systemDataPlane(log, fdStore, options),
    async close() {
      closeSync(spareFd);
      await fdStore.close();
    },
  };
}

function systemRuntime(log: Log, { stateDir, runDir, netnsPrefix }: SystemIoOptions): RuntimeIo {
  return {
    processes: (deps) =>
      new ProcessRuntime(deps, { stateDirectory: `${stateDir}/tasks`, netnsPrefix }),
    contents: new SecretStore({ log, run: runCommand }, `${runDir}/contents`),
    searchDomains: async () => (await readHostResolvConf()).search,
  };
}

function systemHost(opener: TapOpener): Omit<HostNetwork, 'fdStore'> {
  return {
    canHaveIpv6,
    configureInterface,
    setSourceRoute,
    setUpMulticast,
    closedInterfaces,
    sockets: SYSTEM_SOCKETS,
    resolvers: hostResolverAddresses,
    subnets: () => readHostSubnets(HOST_DEVICE),
    interfaceNames: (scope, onChanged) => new InterfaceNames(scope, onChanged),
    endpointInterfaces: (deps) => new EndpointInterfaces({ ...deps, opener }),
    openHostInterface: (deps, options) => HostInterface.open({ ...deps, opener }, options),
    nameServer: (options) => DnsServer.start(options),
  };
}

function systemDataPlane(
  log: Log,
  fdStore: FdStore,
  { runDir, threads }: SystemIoOptions,
): DataPlaneIo {
  return {
    ...systemTables(flowFileIn(runDir), fdStore),
    openFastPath: (options) => FastPath.open({ log, fdStore }, options),
    openRecorder: (bytes, recordsFd) => new RecorderMemory(fdStore, bytes, recordsFd),
    openSockets: (any, port, count) => underlaySockets(fdStore, any, port, count),
    queueDrops: (sockets) => new QueueDrops(sockets),
    threads: (length) => threads ?? Array.from({ length }, () => new PacketThread()),
    watchRoom: (scope) => watchRoom(runDir, scope),
    removeTables: () => removeFlowFiles(runDir),
  };
}

/** Reuses the previous agent's sockets, which may hold datagrams, and opens missing ones. */
function underlaySockets(
  fdStore: FdStore,
  any: Ip,
  port: number,
  count: number,
): readonly number[] {
  const name = `udp ${formatIpPort(any, port)}`;
  const kept = fdStore.takeGroup(name);
  const sockets = openSharedPort(any, port, Math.max(count, kept.length), kept);
  fdStore.keepGroup(name, sockets, kept.length);
  return sockets;
}
