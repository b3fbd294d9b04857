/** Nodes that have the data of a local volume. The record outlives the volume's services. */
export interface VolumeRecord {
  /** Name of the volume, with its templates filled. */
  readonly id: string;
  readonly updatedAtMs: number;
  /** Never empty. BOUNDED by the nodes, including removed ones whose data a slot awaits. */
  readonly copies: readonly VolumeCopy[];
}

/** The volume of that name on one node. Copies on different nodes have different data. */
export interface VolumeCopy {
  readonly nodeId: string;
  /** Host name and address of the node, which identify the host if it joins again. */
  readonly hostname: string;
  readonly address: string;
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
