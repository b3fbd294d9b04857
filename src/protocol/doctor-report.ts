import type { Finding } from './finding.ts';

/** Finding of `weft doctor`, which may concern several nodes. */
export interface DoctorFinding extends Pick<Finding, 'severity' | 'text'> {
  readonly code: string;
  /** Host names of the nodes at which the cause lies. */
  readonly nodes: readonly string[];
  readonly command: string;
  /** Host names of the nodes on which to run the command. */
  readonly runOn: readonly string[];
}

/** Result of `weft doctor`: the response of `GET /weft/doctor`. */
export interface DoctorReport {
  /** Findings, with the faults first. */
  readonly findings: readonly DoctorFinding[];
  /** Host names of the nodes whose hosts were examined. */
  readonly hosts: readonly string[];
  /** Nodes that could not be examined. Other nodes have still tested their paths to these nodes. */
  readonly missing: readonly { readonly name: string; readonly reason: string }[];
  /** Manager to which a host outside a cluster has tried to connect, with the tested ports. */
  readonly manager?: { readonly address: string; readonly ports: readonly string[] };
  /** Tests between nodes. Absent outside a cluster. */
  readonly paths?: {
    /** Number of tested paths. Each direction between two nodes is a path. */
    readonly tested: number;
    /** Number of paths from and to the selected nodes. */
    readonly total: number;
    /** Tested ports, such as `4789/udp`. */
    readonly ports: readonly string[];
  };
}
