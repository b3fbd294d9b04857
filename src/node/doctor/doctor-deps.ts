import type { Clock, Random } from '../../core/capabilities.ts';
import type { DataPlane } from '../../dataplane/data-plane.ts';
import type {
  AssignmentSet,
  ReportedManagerState,
} from '../../manager/protocol/session-protocol.ts';
import type { NodeQueries } from '../common/node-queries.ts';
import type { Diagnostics } from '../diagnostics/diagnostics.ts';
import type { Identity } from '../files/identity.ts';
import type { NodeCertificate } from '../files/node-certificate.ts';
import type { HostReconciler } from '../host-network/host-reconciler.ts';
import type { PortPublisher } from '../host-network/port-publisher.ts';
import type { Names } from '../names/names.ts';
import type { SessionClient } from '../session/session-client.ts';
import type { ClusterGossip } from '../tables/cluster-gossip.ts';
import type { FastPath } from '../tables/fast-path.ts';
import type { PathMonitor } from '../tables/path-monitor.ts';

/** Parts of a node that the doctor reads. */
export interface DoctorNode {
  readonly queries: NodeQueries;
  readonly peers: ClusterGossip;
  readonly paths: PathMonitor;
  readonly dataPlane: DataPlane;
  readonly fastPath: FastPath;
  readonly publishedPorts: PortPublisher;
  readonly session: SessionClient;
  readonly diagnostics: Diagnostics;
  readonly names: Names | undefined;
  readonly assignments: AssignmentSet | undefined;
  readonly ipv6Problem: string | undefined;
  /** Addresses of the managers, as `host:port`. */
  readonly likelyManagers: readonly string[];
}

export interface DoctorDeps {
  readonly node: DoctorNode;
  readonly clock: Clock;
  readonly random: Random;
  readonly certificate: NodeCertificate;
  readonly reconciler: HostReconciler;
  readonly managerState: () => ReportedManagerState;
  readonly unknownInterfaces: () => readonly string[];
}

export interface DoctorOptions {
  readonly identity: Identity;
  readonly stateDir: string;
  readonly runDir: string;
  readonly fastPath: 'auto' | 'off';
}
