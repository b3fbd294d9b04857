/** State of an autoscaled service, as `GET /weft/scaling` lists it. */
export interface ScalingStatus {
  readonly ServiceID: string;
  readonly Name: string;
  readonly MinReplicas: number;
  readonly MaxReplicas: number;
  readonly TargetConnections: number;
  /** Average number of open connections in the last seconds. */
  readonly Connections: number;
  /** Current delay of scaling down, in nanoseconds. */
  readonly ScaleDownDelay: number;
  /** Host names of the nodes whose missing reports prevent scaling down. */
  readonly SilentNodes: readonly string[];
  readonly LastChange?: {
    readonly At: string;
    readonly From: number;
    readonly To: number;
    readonly Reason: string;
  };
}
