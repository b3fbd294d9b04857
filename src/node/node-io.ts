import type { Public } from '../core/capabilities.ts';
import type { Scope } from '../core/scope.ts';
import type { Disk } from '../io/disk.ts';
import type { FdStore } from '../io/linux/fd-store.ts';
import type { Network } from '../io/linux/network.ts';
import type { readHostSubnets } from '../io/routing/host-subnets.ts';
import type { NodeDescription } from '../protocol/session-protocol.ts';
import type { NameServerIo } from './dns/names.ts';
import type { PublishingIo } from './host-network/port-publisher.ts';
import type { AttachingIo } from './tasks/attachments.ts';
import type { InterfacesIo } from './tasks/endpoint-ports.ts';
import type { RuntimeIo } from './tasks/node-tasks.ts';
import type { DataPlaneIo } from './underlay/underlay.ts';

/**
 * Everything by which a node reaches the world outside its process, apart from time. One node owns
 * it. `openSystemIo` returns the host's, and the simulated cluster of the tests has its own.
 */
export interface NodeIo {
  readonly network: Network;
  readonly disk: Disk;
  readonly runtime: RuntimeIo;
  readonly host: HostNetwork;
  readonly dataPlane: DataPlaneIo;
  /** Releases the descriptors of this process. Interfaces, rules and tasks stay. */
  close(): Promise<void>;
}

/** Network configuration of the host's kernel: interfaces, routes, rules and sockets. */
export interface HostNetwork extends AttachingIo, InterfacesIo, NameServerIo, PublishingIo {
  /** Descriptors that outlive the agent. */
  readonly fdStore: Public<FdStore>;
  /** Memfd that holds the endpoints of peers while the run directory is full. */
  readonly spareFd?: number;
  subnets(): ReturnType<typeof readHostSubnets>;
  /** Follows the names of the host's interfaces until `scope` closes. */
  interfaceNames(
    scope: Scope,
    onChanged: () => void,
  ): { readonly described: Pick<NodeDescription, 'interfaces'> };
}
