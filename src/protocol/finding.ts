/** Problem that an operator should know about. `weft doctor` and the dashboard show findings. */
export interface Finding {
  /** A fault breaks traffic or management. With a warning, the cluster still works. */
  readonly severity: 'fault' | 'warning';
  /** Stable name of the cause, such as `port-blocked`. */
  readonly code?: string;
  /** Sentence that states the problem and its cause. */
  readonly text: string;
  /** Shell command that repairs the problem or shows more. */
  readonly command?: string;
  /** Host name of the affected node. */
  readonly node?: string;
  readonly service?: string;
}
