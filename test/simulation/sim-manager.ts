// Runs the real manager as the only one of its cluster, on a store in memory.

import type { Log } from '../../src/core/capabilities.ts';
import type { Store, StoreOp } from '../../src/core/store.ts';
import { PARTS } from '../../src/features/manager-parts.ts';
import type { Network } from '../../src/io/linux/network.ts';
import type { TlsIdentity } from '../../src/io/pki/tls-identity.ts';
import { SYSTEM_CLOCK, sha256, systemSchedule } from '../../src/io/system.ts';
import { probeHost } from '../../src/io/tcp-checks.ts';
import { Manager } from '../../src/manager/manager.ts';
import { type InitClusterOptions, initCluster } from '../../src/manager/objects/init-cluster.ts';
import { pingMembers } from '../../src/node/gossip/member-pings.ts';
import type { Node } from '../../src/node/node.ts';
import { MANAGER_PORT } from '../../src/protocol/manager-port.ts';
import { MemoryStore } from '../../src/store/memory.ts';
import { FAKE_CERTIFICATES } from '../support/manager/fake-certificates.ts';
import { FULL_PASS_CHECK } from '../support/manager/full-pass.ts';
import { LAB_HOST } from '../support/manager/manager-lab.ts';
import type { SimDisk } from './sim-disk.ts';
import type { World } from './world.ts';

export interface SimManagerDeps {
  readonly world: World;
  readonly log: Log;
  readonly network: Network;
  readonly disk: SimDisk;
  readonly node: () => Node | undefined;
}

export interface Backup {
  readonly entries: readonly StoreOp[];
  readonly revision: number;
}

export async function newStore(
  { random }: World,
  backup: Backup | undefined,
  options: Partial<InitClusterOptions>,
): Promise<Store> {
  const store = new MemoryStore();
  const machine = { clock: SYSTEM_CLOCK, random, sha256, certificates: FAKE_CERTIFICATES };
  if (backup === undefined) await initCluster(store, { ...machine, ...options });
  else await store.transact([], backup.entries);
  return store;
}

export async function backUp(store: Store): Promise<Backup> {
  const { entries, revision } = await store.list('');
  return { entries: entries.map(({ key, value }) => ({ kind: 'put', key, value })), revision };
}

export async function startManager(deps: SimManagerDeps, store: Store): Promise<Manager> {
  const { world, log, network, disk, node } = deps;
  const nodeId = () => node()?.options.identity.nodeId;
  const { atExit } = world.current;
  const manager = new Manager(
    {
      ...{ log, sha256, clock: SYSTEM_CLOCK, schedule: systemSchedule, random: world.random },
      store: {
        get: (key) => store.get(key),
        list: (prefix) => store.list(prefix),
        transact: (conditions, ops) => disk.wait().then(() => store.transact(conditions, ops)),
        watch: (prefix, onEvents) => {
          const end = store.watch(prefix, onEvents);
          atExit.add(end);
          return end;
        },
        close: async () => {},
      },
      parts: [...PARTS, FULL_PASS_CHECK],
      certificates: FAKE_CERTIFICATES,
      probeHost: (host, port) => probeHost(host, port, network),
      gossip: {
        members: () => node()?.peers.members() ?? [],
        ping: (nodeIds, onAnswer) => {
          const { peers } = node() ?? {};
          if (peers !== undefined) pingMembers(peers, nodeIds, onAnswer);
        },
      },
    },
    {
      ...{ version: '0.1.0', host: LAB_HOST, nodeId, leaderId: nodeId, isStateShared: () => false },
      ejectionOf: (...task) => node()?.features.hook('ejectionOf')?.(...task),
    },
  );
  await manager.start();
  return manager;
}

/** Serves the manager port. The result stops that, and ends the sessions. */
export function serveManager(network: Network, manager: Manager, tls: TlsIdentity): () => void {
  const acceptor = network.tlsAcceptor(
    (request, { peer }) => manager.sessionApi.fetch(request, { peer }),
    tls,
  );
  const server = network.tcpServer((socket) => acceptor.accept(socket));
  server.listen(MANAGER_PORT);
  return () => {
    server.close();
    void acceptor.close();
  };
}
