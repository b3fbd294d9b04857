/** Request and response of `POST /weft/dry-run`, which tries changes without storing them. */

export const DRY_RUN_KINDS = ['network', 'secret', 'config', 'service'] as const;
export const DRY_RUN_ACTIONS = ['create', 'update', 'remove'] as const;
export const DRY_RUN_CHANGES_MAX = 10_000;

export interface DryRunChange {
  readonly Action: (typeof DRY_RUN_ACTIONS)[number];
  readonly Kind: (typeof DRY_RUN_KINDS)[number];
  /**
   * ID of the object to update or remove. For a new object, the client chooses any unique text.
   * Later specs use that text in place of the object's ID.
   */
  readonly ID: string;
  /** Body of the Docker API request that creates or updates the object. */
  readonly Spec?: unknown;
}

/** Error with which the manager would answer one change of a dry run. */
export interface DryRunRefusal {
  /** Index of the change in the request. */
  readonly Change: number;
  readonly Message: string;
  /** Path of the refused field in the spec, such as `TaskTemplate.ContainerSpec.Image`. */
  readonly Field?: string;
}
