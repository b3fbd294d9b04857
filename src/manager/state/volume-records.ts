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
}

export interface VolumeClaim {
  /** Name of the service. Unlike its ID, the name is the same after a new deployment. */
  readonly service: string;
  /** Absent for a global service. */
  readonly slot?: number;
  /** ID of the slot's first task there, until it starts. If it never does, the claim ends. */
  readonly firstTaskId?: string;
}
