import type { Step, WeftAnswer } from '../../docker/docker-cli.ts';

/**
 * Flags for every `service create` in the script. The flags avoid registry lookups and stop tasks
 * immediately.
 */
export const QUICK = '--no-resolve-image --label weft.runtime=process --stop-signal SIGKILL';
/**
 * Image and command of an idle task. Every test engine has the image, and the command also exists
 * on hosts.
 */
export const IDLE = 'weft/busybox sleep 1000000';

/** Defines a step that runs the docker CLI, by default on the first node. */
export function step(args: string, more: Partial<Omit<Step, 'args'>> = {}): Step {
  return { on: 1, ...more, args };
}

/**
 * Returns the expected result for a request that only weft refuses. The error message doubles as
 * the reason.
 */
export function refused(sentence: string): WeftAnswer {
  return { reason: sentence, exitCode: 1, stderr: `Error response from daemon: ${sentence}` };
}
