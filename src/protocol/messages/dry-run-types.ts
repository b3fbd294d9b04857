/** Maximum number of changes in one dry run. */
export const DRY_RUN_CHANGES_MAX = 10_000;
