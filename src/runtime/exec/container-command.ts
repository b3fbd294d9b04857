import { readFile } from 'node:fs/promises';
import { DockerExec, type ExecServer } from '../../io/docker/docker-exec.ts';
import type { ExecCommand } from '../../protocol/docker/exec-command.ts';
import { endSession } from './end-session.ts';
import type { RunningCommand } from './running-command.ts';

export interface ContainerPlace {
  readonly engine: ExecServer;
  readonly containerId: string;
  /** A procfs of the engine's PID namespace. Without it, a command cannot be ended. */
  readonly procDirectory: string | undefined;
}

/**
 * @throws {EngineError} if the engine is unreachable
 * @throws {EngineRefusal} if it refuses the command
 */
export async function startContainerCommand(
  { engine, containerId, procDirectory }: ContainerPlace,
  command: ExecCommand,
): Promise<RunningCommand> {
  const exec = await DockerExec.start(engine, containerId, command);
  // The engine has no request that ends a command, and lets it run without its connection.
  const end = async (): Promise<void> => {
    const pid = await exec.pid();
    if (pid === undefined || procDirectory === undefined) return;
    // Behind a proxy of the engine's socket, the procfs may be that of another namespace.
    const groups = await readFile(`${procDirectory}/${pid}/cgroup`, 'utf8').catch(() => '');
    if (groups.includes(containerId)) await endSession(procDirectory, pid);
  };
  return {
    input: exec.input,
    resize: (size) => exec.resize(size),
    finish: (write) => exec.finish(write),
    // The input closes last, or the command would take it for complete.
    hangUp: () => end().finally(() => exec.input.destroy()),
  };
}
