// Entry point of `weft agent`. It knows no other command, so its bundle has only the agent.
import { hostname } from 'node:os';
import { processTerminal } from './common/terminal.ts';
import type { RunAgent } from './host/agent-command.ts';
import { type Family, runProgram } from './program.ts';

/** Runs `argv`, which begins with `agent`, and sets the exit code. */
export async function runProcess(
  argv: readonly string[],
  env: Readonly<Record<string, string | undefined>>,
): Promise<void> {
  const terminal = processTerminal(env, hostname());
  process.exitCode = await runProgram(argv, terminal, [agentFamily(runRealAgent)]);
}

export function agentFamily(runAgent: RunAgent): Family {
  return {
    name: 'agent',
    description: 'Run the weft agent in the foreground',
    load: async () => (await import('./host/agent-command.ts')).agentCommand(runAgent),
  };
}

/** Loads the agent's modules on demand, which keeps the other commands fast. */
export async function runRealAgent(...parameters: Parameters<RunAgent>): Promise<void> {
  const agent = await import('../agent.ts');
  await agent.runAgent(...parameters);
}
