// The results of a wait in the words of the release 0.2.0, which scripts search for.
import type { ConvergenceWatch } from './convergence-watch.ts';

/** Returns the lines with which the wait for one of several services ended, unless it failed. */
export function earlierLines({ name, view, verdict }: ConvergenceWatch): string[] {
  if (verdict === undefined || view === undefined) return [];
  const { done, desired } = view.progress;
  return [`${name}:`, `overall progress: ${done} out of ${desired} tasks`, verdict];
}

/** Returns the warning that takes the place of the exit code 1. */
export function rollbackWarning({ name, revertedBy }: ConvergenceWatch): string {
  return `Warning: the update of service ${name} failed and was rolled back: ${revertedBy?.reason}\n`;
}
