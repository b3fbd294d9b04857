import { readFileSync } from 'node:fs';
import { chmod, chown, mkdir, readdir, rm, rmdir, writeFile } from 'node:fs/promises';
import { posix } from 'node:path';
import { Serial } from '../../core/serial.ts';
import { pathInEngine } from '../../io/docker/engine-process.ts';
import { type ResolverDefaults, resolverDefaults } from '../../io/docker/resolver-defaults.ts';
import type { ResolverAssignment, TaskAssignment } from '../../protocol/session-protocol.ts';
import { type DockerFilesDeps, type MountedFile, rootIdsOf } from './docker-files.ts';

const RESOLV_CONF = '/etc/resolv.conf';
/** Directory of the files, in the engine's data directory. */
const DIRECTORY = 'weft-resolvers';
/** Value that means "no search domain" in Docker's DNS settings. */
const NO_DOMAIN = '.';

type Deps = Pick<DockerFilesDeps, 'enginePid' | 'engineInfo'>;
type Engine = Awaited<ReturnType<Deps['engineInfo']>> & { readonly pid: number };

/**
 * Gives each task's container a resolv.conf that names weft's DNS server.
 *
 * The engine's own file names its embedded server, which answers for local containers regardless of
 * their health and of the order of networks. A rule redirects that server too, but the engine starts
 * the program without waiting for it. Like the engine's file, this one is writable, and lasts as long
 * as the container: `docker cp` fails without the source of a mount.
 */
export class ResolverFiles {
  readonly #deps: Deps;
  readonly #serial = new Serial();
  #engine: Engine | undefined;

  constructor(deps: Deps) {
    this.#deps = deps;
  }

  /** Writes a task's file. Returns none without a server, or if the task mounts a file of its own. */
  async write(task: TaskAssignment, server: string | undefined): Promise<readonly MountedFile[]> {
    if (server === undefined || hasOwnFile(task)) return [];
    return await this.#serial.run(async () => {
      const engine = await this.#currentEngine();
      const source = `${directoryOf(engine)}/${task.id}`;
      const path = pathInEngine(engine.pid, source);
      const { uid, gid } = rootIdsOf(engine);
      await mkdir(posix.dirname(path), { recursive: true });
      await writeFile(path, resolvConfText(server, task.container?.dns, defaultsOf(engine)));
      await Promise.all([chown(path, uid, gid), chmod(path, 0o644)]);
      const isWritable = task.container?.readOnly !== true;
      return [{ source, target: RESOLV_CONF, needsLabel: engine.hasSelinux === true, isWritable }];
    });
  }

  /** Removes the files of all tasks for which `isKept` is false, and with the last one the directory. */
  async sweep(isKept: (taskId: string) => boolean): Promise<void> {
    await this.#serial.run(async () => {
      const engine = await this.#currentEngine();
      const directory = pathInEngine(engine.pid, directoryOf(engine));
      const taskIds = await readdir(directory).catch(() => undefined);
      if (taskIds === undefined) return;
      const gone = taskIds.filter((taskId) => !isKept(taskId));
      for (const taskId of gone) await rm(`${directory}/${taskId}`, { force: true });
      if (gone.length === taskIds.length) await rmdir(directory);
    });
  }

  /** Asks each run of the engine once, because it starts several programs to describe itself. */
  async #currentEngine(): Promise<Engine> {
    const pid = this.#deps.enginePid();
    if (this.#engine?.pid !== pid) this.#engine = { ...(await this.#deps.engineInfo()), pid };
    return this.#engine;
  }
}

/** Returns the file that the engine would write, with another server (libnetwork `resolvconf`). */
export function resolvConfText(
  server: string,
  own: ResolverAssignment | undefined,
  defaults: ResolverDefaults,
): string {
  const domains = own?.search.length ? own.search : defaults.search;
  const search = domains.filter((domain) => domain !== NO_DOMAIN);
  const options = own?.options.length ? own.options : defaults.options;
  // A service's name is tried before the search domains.
  const ndots = options.some((option) => option.startsWith('ndots:')) ? [] : ['ndots:0'];
  return [
    `nameserver ${server}`,
    ...(search.length === 0 ? [] : [`search ${search.join(' ')}`]),
    `options ${[...options, ...ndots].join(' ')}`,
    '',
  ].join('\n');
}

function hasOwnFile({ files = [], container }: TaskAssignment): boolean {
  const mounts = container?.mounts ?? [];
  const targets = [...files.map(({ path }) => path), ...mounts.map(({ Target }) => Target ?? '')];
  return targets.some((target) => posix.resolve('/', target) === RESOLV_CONF);
}

function directoryOf({ dataDirectory = '/var/lib/docker' }: Engine): string {
  return `${dataDirectory}/${DIRECTORY}`;
}

function defaultsOf({ pid }: Engine): ResolverDefaults {
  const argv = readIfPresent(`/proc/${pid}/cmdline`)?.split('\0') ?? [];
  return resolverDefaults(argv, (path) => readIfPresent(pathInEngine(pid, path)));
}

function readIfPresent(path: string): string | undefined {
  try {
    return readFileSync(path, 'utf8');
  } catch {
    return undefined;
  }
}
