// Errors of tasks in Docker's wording, which its clients and nodes of every release share. A task's
// status has no code in Docker's API, so this file alone writes and reads these texts.

export const UNHEALTHY = 'dockerexec: unhealthy container';

export function exitError(exitCode: number, cause?: string): string {
  return `task: non-zero exit (${exitCode})${cause === undefined ? '' : `: ${cause}`}`;
}

/** Checks for the error of a task that has run, and has exited or was found unhealthy. */
export function isExitError(error: string): boolean {
  return /^task: (non-zero exit|dockerexec)/.test(error);
}

export function noSuitableNode(reasons: string): string {
  return reasons === '' ? 'no suitable node' : `no suitable node (${reasons})`;
}

/** Reverses {@link noSuitableNode}. Returns undefined for another error, and without reasons. */
export function placementReasons(error: string): string | undefined {
  return /^no suitable node \((.*)\)/.exec(error)?.[1];
}
