/** Logging of a container (Docker `LogConfig`). An empty name selects the engine's driver. */
export interface LogDriverAssignment {
  readonly name: string;
  readonly options: Readonly<Record<string, string>>;
}

/** Settings of the cluster that keep the disks of its engines from filling. */
export interface DiskAssignment {
  readonly removesImages: boolean;
  readonly boundsLogs: boolean;
  /** The cluster's `TaskDefaults.LogDriver`, which takes the place of weft's bounds. */
  readonly logDriver?: LogDriverAssignment;
}
