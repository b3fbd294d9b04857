import type { Clock, Log, Random } from '../core/capabilities.ts';
import type {
  AssignmentSet,
  NodeDescription,
  ReportedManagerState,
} from '../manager/protocol/session-protocol.ts';
import type { HostEngine } from './common/shared-deps.ts';
import type { AssignmentFile } from './files/assignment-cache.ts';
import type { Identity } from './files/identity.ts';
import type { NodeCertificate } from './files/node-certificate.ts';
import type { GossipKeyFile } from './files/node-files.ts';
import type { HostReconciler } from './host-network/host-reconciler.ts';
import type { NamesOptions } from './names/names.ts';
import type { RecoveryWatch } from './session/recovery-watch.ts';

/** What a {@link Node} works with. */
export interface NodeDeps {
  readonly clock: Clock;
  readonly random: Random;
  readonly log: Log;
  /** What this node proves itself with. */
  readonly certificate: NodeCertificate;
  /** The cluster has removed this node, or a part without which it cannot go on has died. */
  readonly onRemoved: () => void;
  readonly onFailure: (error: Error) => void;
  /** Gossip has declared another node dead. */
  readonly onPeerFailed: (nodeId: string) => void;
  /** Returns the state of this host's manager. */
  readonly managerState: () => ReportedManagerState;
  /** Takes assignments before the node applies them. */
  readonly onAssigned: (
    assignments: AssignmentSet,
    before: AssignmentSet | undefined,
  ) => Promise<void>;
  /** Tells the cluster that this host follows from the clusters before a recovery. */
  readonly recoveries: RecoveryWatch;
  /** This host's Docker engine, which need not answer; undefined if none is to be used. */
  readonly engine: HostEngine | undefined;
  /** Watches the parts of this host's network state. */
  readonly reconciler: HostReconciler;
}

/** How a node is set up. */
export interface NodeOptions {
  readonly identity: Identity;
  readonly description: NodeDescription;
  /** The private key of its encrypted channels. */
  readonly encryptionKey: Uint8Array;
  /** Where the keys of gossip are kept: those of the answer to the join are in it already. */
  readonly gossipKeyFile: GossipKeyFile;
  readonly assignmentFile: AssignmentFile;
  /** What must survive a restart of the machine. */
  readonly stateDir: string;
  /** What must survive the process, but not the machine: on a tmpfs. */
  readonly runDir: string;
  /** MTU of the interface that has the advertised address, in bytes. */
  readonly underlayMtuBytes: number;
  /** No interface has the advertised address: the node does not gossip. */
  readonly isAddressMissing: boolean;
  readonly packetThreads: number;
  /** False if UDP is never segmented or joined by the kernel. */
  readonly udpSegmentation: boolean;
  /** What the names of tasks' network namespaces start with. */
  readonly netnsPrefix: string;
  /** Absent: this node answers for no names. */
  readonly names?: NamesOptions;
}
