import type { VolumeReport } from '../../protocol/messages/volume-reports.ts';

/** Nodes that have the data of a local volume. The record outlives the volume's services. */
export interface VolumeRecord {
  /** Name of the volume, with its templates filled. */
  readonly id: string;
  readonly updatedAtMs: number;
  /** Never empty. BOUNDED by the nodes, including removed ones whose data a slot awaits. */
  readonly copies: readonly VolumeCopy[];
}

/** Node of a copy. The other fields identify its host, if that joins again as a new node. */
export interface VolumePlace {
  readonly nodeId: string;
  readonly hostname: string;
  readonly address: string;
  /** Absent if the node's agent is too old to report it. */
  readonly engineId?: string;
}

/** The volume of that name on one node. Copies on different nodes have different data. */
export interface VolumeCopy extends VolumePlace {
  /** Slots that return to this copy, oldest first. */
  readonly claims: readonly VolumeClaim[];
  /** Name of the service that has moved away from this copy. The copy then attracts no task. */
  readonly leftBy?: string;
  /** True if the leader knows that move only from reports. The data may have moved along. */
  readonly isSuperseded?: true;
  /** Name in the engine, if the template no longer yields it, as after a change of the host name. */
  readonly name?: string;
  /** Time of creation of the volume that the last task had. Absent until its node reports that. */
  readonly createdAtMs?: number;
  /** True from the release of a missing or replaced volume until a slot has used it again. */
  readonly isAccepted?: true;
  /** True from the removal of its last service until its next use. It may be deleted meanwhile. */
  readonly isAbandoned?: true;
}

export interface VolumeClaim {
  /** Name of the service. Unlike its ID, the name is the same after a new deployment. */
  readonly service: string;
  /** Absent for a global service. */
  readonly slot?: number;
  /** ID of the slot's first task there, until it starts. If it never does, the claim ends. */
  readonly firstTaskId?: string;
  /** Time at which the leader bound the slot's last task there. Older versions omit it. */
  readonly boundAtMs?: number;
  /** True if no slot claimed a copy on another node at that time. */
  readonly isSole?: true;
  /** True if the state lacked that task when its node reported it, as after a restore. */
  readonly isRecovered?: true;
}

/**
 * Last report of a node about its volumes. A restore takes it back together with the other records,
 * so the next report differs by exactly the uses that they lack. The uses outlast a removed node,
 * whose host may join again.
 */
export interface DiskRecord extends VolumeReport {
  /** ID of the node. */
  readonly id: string;
}
