import { spawn } from 'node:child_process';
import { existsSync } from 'node:fs';
import type { Socket } from 'node:net';
import type { Log } from '../../core/capabilities.ts';
import { SYSTEM_PATH } from '../process.ts';

/** Path of the scope's cgroup, below the root of the cgroup v2 hierarchy. */
export const SCOPE_GROUP = 'system.slice/weft-tasks.scope';
/** Command that runs its arguments in a new scope, whose cgroups systemd leaves to weft. */
const CREATE_SCOPE = [
  ...[
    'systemd-run',
    '--quiet',
    '--collect',
    '--scope',
    '--unit=weft-tasks',
    '--slice=system.slice',
  ],
  ...['--description=weft tasks', '--property=Delegate=yes', '--property=TasksMax=infinity'],
  '--property=Before=weft.service', // A shutdown must stop the agent first, which would replace tasks.
];
/**
 * Shell script that stays in the scope until the agent exits, because systemd removes an empty
 * scope. The script enters a leaf, because a cgroup with processes cannot pass on controllers.
 */
const HOLD_SCRIPT =
  'mkdir -p "$1/agent.hold" && echo 0 >"$1/agent.hold/cgroup.procs" && echo && read -r never';

/** Checks whether systemd has started this process as a service (sd_booted(3)). */
export function isSystemdService(): boolean {
  return process.ppid === 1 && existsSync('/run/systemd/system');
}

/**
 * Scope unit that systemd delegates to weft for the cgroups of tasks. The scope outlives the agent
 * while a task runs.
 *
 * The agent's own unit cannot hold these cgroups. Before version 254, systemd cannot restart a
 * service whose cgroup passes controllers to surviving children.
 */
export class TaskScope {
  readonly #log: Log;
  readonly #directory: string;
  #held: Promise<boolean> | undefined;

  /** @param directory - Path of {@link SCOPE_GROUP} in the file system. */
  constructor(log: Log, directory: string) {
    this.#log = log;
    this.#directory = directory;
  }

  /** Creates a missing scope, and keeps it until the agent exits. False if systemd refuses. */
  hold(): Promise<boolean> {
    this.#held ??= new Promise((resolve) => {
      const holder = ['/bin/sh', '-c', HOLD_SCRIPT, 'weft-scope', this.#directory];
      const [program = '', ...args] = existsSync(this.#directory)
        ? holder
        : [...CREATE_SCOPE, ...holder];
      const child = spawn(program, args, { cwd: '/', env: { PATH: SYSTEM_PATH } });
      let error = '';
      child.stderr.once('data', (text) => {
        error = String(text).trim();
      });
      child.once('error', ({ message }) => {
        error = message;
      });
      child.stdout.once('data', () => {
        child.unref();
        for (const pipe of child.stdio) (pipe as Socket).unref();
        resolve(true);
      });
      child.once('close', () => {
        this.#log.warn({ error }, "cannot hold systemd's scope for the cgroups of tasks");
        this.#held = undefined; // The next task tries again.
        resolve(false);
      });
    });
    return this.#held;
  }
}
