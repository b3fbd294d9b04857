import type { Cli, WeftCommand } from '../common/command.ts';
import { agentCommand } from './agent-command.ts';

/** Flags of the agent that locate its leftovers. The help omits the agent's other flags. */
const LISTED_FLAGS: readonly (string | undefined)[] = [
  '--config',
  '--state-dir',
  '--run-dir',
  '--socket',
  '--engine-socket',
  '--docker-plugin-socket',
  '--netns-prefix',
];

/** Defines `weft cleanup`, which takes the flags and the settings of `weft agent`. */
export function fillCleanup(command: WeftCommand, cli: Cli): void {
  agentCommand(async (options) => {
    const { cleanUpAgent } = await import('../../agent.ts');
    const { runDirectory, stateDirectory } = options;
    cli.terminal.write(
      (await cleanUpAgent(options))
        ? `Stopped the tasks and removed the interfaces and rules of weft. The node's state stays in ${stateDirectory}.\n`
        : `Nothing to clean up: ${runDirectory} does not exist.\n`,
    );
  })(command, cli);
  for (const option of command.options) {
    if (!LISTED_FLAGS.includes(option.long)) option.hideHelp();
  }
}
