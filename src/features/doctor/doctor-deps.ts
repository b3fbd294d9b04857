import type { Clock, Random } from '../../core/capabilities.ts';
import type { DataPlane } from '../../dataplane/data-plane.ts';
import type { Identity } from '../../node/files/identity.ts';
import type { NodeCertificate } from '../../node/files/node-certificate.ts';
import type { ClusterGossip } from '../../node/gossip/cluster-gossip.ts';
import type { HostReconciler } from '../../node/host-network/host-reconciler.ts';
import type { PortPublisher } from '../../node/host-network/port-publisher.ts';
import type { Names } from '../../node/names/names.ts';
import type { NodeQueries } from '../../node/queries/node-queries.ts';
import type { SessionClient } from '../../node/session/session-client.ts';
import type { FastPath } from '../../node/underlay/fast-path.ts';
import type { PathMonitor } from '../../node/underlay/path-monitor.ts';
import type { AssignmentSet, ReportedManagerState } from '../../protocol/session-protocol.ts';
import type { Diagnostics } from '../diagnostics/diagnostics.ts';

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
