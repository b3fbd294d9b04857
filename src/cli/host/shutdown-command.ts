import { refused } from '../common/cli-error.ts';
import type { Cli, WeftCommand } from '../common/command.ts';

/** Timeout for a hanging agent. The tasks' grace periods bound the drain itself. */
const DRAIN_TIMEOUT_MS = 3_600_000;

export function fillPrepareShutdown(command: WeftCommand, cli: Cli): void {
  command.action(async () => {
    const { terminal } = cli;
    const client = cli.client();
    // An agent that hangs already must not delay the reboot beyond the usual timeout.
    await client.call('GET /weft/status');
    const { runningTasks = [], leaderError } = await client.call('POST /weft/shutdown/prepare', {
      timeoutMs: DRAIN_TIMEOUT_MS,
    });
    if (leaderError !== undefined)
      terminal.writeError(`Warning: the node has stopped its tasks by itself: ${leaderError}\n`);
    if (runningTasks.length > 0)
      throw refused(`Cannot stop these tasks in time: ${runningTasks.join(', ')}`);
    terminal.write('This host runs no task, and may shut down.\n');
  });
}
