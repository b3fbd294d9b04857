/** Interval between two samples of a task's CPU and memory. */
export const USAGE_STEP_MS = 10_000;
/** Maximum number of samples in a series, which then covers five minutes. */
export const USAGE_SAMPLES_MAX = 30;

/** Recent use of a task or of several, oldest sample first. A series is absent if it is unknown. */
export interface UsageSeries {
  /** Mean number of busy processors in each step. */
  readonly cpus?: readonly number[] | undefined;
  readonly memoryBytes?: readonly number[] | undefined;
}

/** Adds up series, which all end now. A sum is unknown if one of its parts is. */
export function sumUsage(parts: readonly UsageSeries[]): UsageSeries {
  const sum = (field: keyof UsageSeries): number[] | undefined => {
    const lists = parts.map((part) => part[field]);
    if (lists.includes(undefined)) return undefined;
    const length = Math.max(0, ...lists.map((list) => list?.length ?? 0));
    return Array.from({ length }, (_, index) =>
      rounded(lists.reduce((total, list) => total + (list?.at(index - length) ?? 0), 0)),
    );
  };
  return { cpus: sum('cpus'), memoryBytes: sum('memoryBytes') };
}

/** Rounds a sample, so that its JSON is short. */
export function rounded(sample: number): number {
  return Math.round(sample * 1_000) / 1_000;
}
