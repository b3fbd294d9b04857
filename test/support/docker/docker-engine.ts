import type { ChildProcess } from 'node:child_process';
import { once } from 'node:events';
import { chmodSync, existsSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { get } from 'node:http';
import { dirname, join } from 'node:path';
import { json } from 'node:stream/consumers';
import { setTimeout as delay } from 'node:timers/promises';
import type { Lab, LabHost, Output } from '../lab/lab.ts';
import { type DockerOptions, docker } from './docker-command.ts';
import { BUSYBOX_IMAGE, imageFiles, imageSettings } from './docker-images.ts';
import { childrenOf, EngineNamespaces } from './engine-namespaces.ts';

/**
 * Daemon program to test with: Debian's dockerd, unless `WEFT_TEST_DOCKERD` names another program.
 */
const DAEMON = process.env.WEFT_TEST_DOCKERD ?? 'dockerd';
const READY_MS = 60_000;
const POLL_MS = 50;
/**
 * IPv6 subnet of the engine's default bridge. A documentation prefix cannot collide with real
 * networks.
 */
const BRIDGE_SUBNET6 = '2001:db8:d0c::/64';

export interface EngineOptions {
  /** Directory in which the engine finds its plugins. Defaults to {@link enginePlugins}. */
  readonly plugins?: string;
  /** True if containers keep running while the daemon is down. False by default. */
  readonly liveRestore?: boolean;
  /** True if the default bridge also has IPv6. False by default. */
  readonly ipv6?: boolean;
  /** Turns `userns-remap` on, with these IDs of the host for a container's root. */
  readonly remappedRoot?: { readonly uid: number; readonly gid: number };
  /** Address of the engine's DNS server. Defaults to the real host's DNS server. */
  readonly nameserver?: string;
  /** Images from docker-images.ts to import. Defaults to {@link BUSYBOX_IMAGE}. */
  readonly images?: readonly string[];
}

/** Options for stopping dockerd. */
export interface StopOptions {
  /** Signal for the daemon. SIGKILL simulates a crash and skips the daemon's cleanup. */
  readonly signal?: 'SIGTERM' | 'SIGKILL';
}

/** Entry of an engine's list of containers. */
export interface ListedContainer {
  readonly Id: string;
  readonly Labels: Readonly<Record<string, string>>;
}

/** Returns the lab directory that holds all files of a host's engine. */
function engineFolder(lab: Lab, host: LabHost): string {
  return join(lab.folder, `engine-${host.name}`);
}

/** Returns the socket path of a host's engine. The engine need not exist yet. */
export function engineSocket(lab: Lab, host: LabHost): string {
  return join(engineFolder(lab, host), 'docker.sock');
}

/** Returns the default plugin directory of a host's engine. The engine need not exist yet. */
export function enginePlugins(lab: Lab, host: LabHost): string {
  return join(engineFolder(lab, host), 'plugins');
}

/**
 * Docker Engine on a lab host: dockerd and containerd in private mount, PID and UTS namespaces.
 * Apart from cgroups, the engine writes only below {@link DockerEngine.folder}, which the lab
 * deletes.
 */
export class DockerEngine {
  readonly host: LabHost;
  /**
   * Directory with the engine's data, log and socket. Images survive an engine restart on the same
   * host.
   */
  readonly folder: string;
  /** Path of the engine's socket. */
  readonly socket: string;
  /** Directory that is mounted at the engine's `/run/docker/plugins` and `/etc/docker/plugins`. */
  readonly plugins: string;
  /** Further settings of `daemon.json`, for the daemon's next start. */
  settings: object = {};
  readonly #namespaces: EngineNamespaces;
  readonly #options: EngineOptions;
  /** Parent process of dockerd. Undefined while the daemon is stopped. */
  #daemon: ChildProcess | undefined;
  #isLiveRestore: boolean;

  private constructor(folder: string, namespaces: EngineNamespaces, options: EngineOptions) {
    this.host = namespaces.host;
    this.folder = folder;
    this.socket = join(folder, 'docker.sock');
    this.plugins = options.plugins ?? join(folder, 'plugins');
    this.#namespaces = namespaces;
    this.#options = options;
    this.#isLiveRestore = options.liveRestore ?? false;
  }

  /**
   * Starts an engine, waits until its API responds, and imports missing images.
   *
   * @param lab - Lab of the host. Closing the lab kills the engine but leaves its cgroups, so call
   *   {@link stop} first.
   * @throws {Error} with the end of the engine's log if the engine does not start
   */
  static async start(lab: Lab, host: LabHost, options: EngineOptions = {}): Promise<DockerEngine> {
    const folder = engineFolder(lab, host);
    const plugins = options.plugins ?? enginePlugins(lab, host);
    const { nameserver = '' } = options;
    const files = { folder, plugins, log: join(folder, 'log'), nameserver };
    const namespaces = await EngineNamespaces.create(lab, host, files);
    const engine = new DockerEngine(folder, namespaces, options);
    try {
      // A killed engine leaves process IDs that the new PID namespace reuses. The daemon would
      // mistake them for running processes.
      rmSync(join(folder, 'exec'), { recursive: true, force: true });
      await engine.startDaemon();
      await engine.importMissing(options.images ?? [BUSYBOX_IMAGE]);
      return engine;
    } catch (error) {
      await engine.stop();
      throw error;
    }
  }

  /** Runs the docker CLI against this engine. @throws {DockerError} if the command fails */
  async docker(args: readonly string[], options: DockerOptions = {}): Promise<Output> {
    return await docker(this.socket, args, options);
  }

  /** Reads from the engine's API, which costs a wait far less than the CLI. */
  async get<Body>(path: string): Promise<Body> {
    const [response] = await once(get({ socketPath: this.socket, path, agent: false }), 'response');
    const body = await json(response);
    if (response.statusCode !== 200) throw new Error(`Cannot get ${path}: ${JSON.stringify(body)}`);
    return body as Body;
  }

  /** Lists containers, as `docker ps` does. */
  async containers(
    filters: Readonly<Record<string, readonly string[]>>,
    { all = false } = {},
  ): Promise<readonly ListedContainer[]> {
    const query = new URLSearchParams({ all: String(all), filters: JSON.stringify(filters) });
    return await this.get(`/containers/json?${query}`);
  }

  /**
   * Runs shell scripts in a container with one `docker exec`, and returns the trimmed output of each.
   *
   * @throws {DockerError} if a script fails
   */
  async runScripts(container: string, scripts: readonly string[]): Promise<string[]> {
    const all = scripts.map((script) => `( ${script} )`).join(" && printf '\\0' && ");
    const { stdout } = await this.docker(['exec', container, 'sh', '-c', all]);
    return stdout.split('\0').map((output) => output.trim());
  }

  /** Imports those images of docker-images.ts that the engine lacks. */
  async importMissing(images: readonly string[]): Promise<void> {
    await Promise.all(images.map((image) => this.#import(image)));
  }

  /** Returns the combined log of dockerd and containerd. */
  log(): string {
    const path = join(this.folder, 'log');
    return existsSync(path) ? readFileSync(path, 'utf8') : '';
  }

  /** Process ID of dockerd in the test's PID namespace. Undefined while no daemon runs. */
  get pid(): number | undefined {
    return this.#daemon === undefined ? undefined : childrenOf(this.#daemon.pid ?? 0)[0];
  }

  /**
   * Process ID of the init process in the engine's namespaces. The engine's paths are below
   * `/proc/PID/root`.
   */
  get namespacesPid(): number {
    return this.#namespaces.pid;
  }

  /**
   * Starts dockerd in the existing namespaces, for example after {@link stopDaemon}, and waits
   * until its API responds.
   *
   * @throws {Error} with the end of the engine's log if the daemon does not start
   */
  async startDaemon(): Promise<void> {
    for (const file of ['docker.pid', 'docker.sock', 'exec/containerd/containerd.pid']) {
      rmSync(join(this.folder, file), { force: true });
    }
    this.#configure();
    this.#daemon = this.#namespaces.spawn([DAEMON, ...this.#flags()]);
    try {
      await this.#until('the engine answers', () => answersPing(this.socket));
    } catch (error) {
      const log = this.log().slice(-4_000);
      throw new Error(`The engine of ${this.host.name} did not start: ${log}`, { cause: error });
    }
  }

  /**
   * Stops dockerd and waits until its containerd has exited too. With `liveRestore`, containers
   * keep running. Otherwise SIGTERM stops the containers, and after SIGKILL the next daemon kills
   * them.
   */
  async stopDaemon({ signal = 'SIGTERM' }: StopOptions = {}): Promise<void> {
    const daemon = this.#daemon;
    const { pid } = this;
    if (daemon === undefined || pid === undefined) return;
    const ended = once(daemon, 'exit');
    process.kill(pid, signal);
    await ended;
    this.#daemon = undefined;
    // If dockerd is killed, containerd exits on its parent-death signal.
    const first = this.#namespaces.pid;
    while (childrenOf(first).some((child) => commandOf(child) === 'containerd')) {
      await delay(POLL_MS);
    }
  }

  /** Freezes the running daemon for a time. Its containers keep running. */
  async pauseDaemon(durationMs: number): Promise<void> {
    const pid = this.pid!;
    process.kill(pid, 'SIGSTOP');
    await delay(durationMs);
    process.kill(pid, 'SIGCONT');
    this.#daemon?.kill('SIGCONT'); // nsenter stops itself when its child stops.
  }

  /** Restarts the daemon. Containers keep running during the restart if `live` is true. */
  async restart({ live, ...how }: StopOptions & { readonly live: boolean }): Promise<void> {
    await this.setLiveRestore(live);
    await this.stopDaemon(how);
    await this.startDaemon();
  }

  /** Enables or disables live restore for the running daemon and for later daemons. */
  async setLiveRestore(live: boolean): Promise<void> {
    if (live === this.#isLiveRestore) return;
    this.#isLiveRestore = live;
    this.#configure();
    if (this.pid === undefined) return;
    process.kill(this.pid, 'SIGHUP');
    await this.#until('the engine has read its settings', async () => {
      return (await this.get<{ LiveRestoreEnabled: boolean }>('/info')).LiveRestoreEnabled === live;
    });
  }

  /** Kills the engine and all its containers, as a host crash would. Images and volumes remain. */
  async stop(): Promise<void> {
    this.#daemon = undefined;
    await this.#namespaces.destroy();
  }

  #configure(): void {
    const ipv6 = {
      ipv6: true,
      'fixed-cidr-v6': BRIDGE_SUBNET6,
      experimental: true,
      ip6tables: true,
    };
    const settings = {
      'live-restore': this.#isLiveRestore,
      ...(this.#options.ipv6 === true ? ipv6 : {}),
      ...this.#remapUsers(),
      ...this.settings,
    };
    writeFileSync(join(this.folder, 'daemon.json'), JSON.stringify(settings));
  }

  /** Prepares the host for `userns-remap`, if that is wanted, and returns the setting. */
  #remapUsers(): object {
    const { remappedRoot } = this.#options;
    if (remappedRoot === undefined) return {};
    const etc = `/proc/${this.namespacesPid}/root/etc`;
    writeFileSync(`${etc}/subuid`, `daemon:${remappedRoot.uid}:65536\n`);
    writeFileSync(`${etc}/subgid`, `daemon:${remappedRoot.gid}:65536\n`);
    chmodSync(dirname(this.folder), 0o711); // The engine demands a way to its data for that root.
    return { 'userns-remap': 'daemon' };
  }

  #flags(): string[] {
    const at = (name: string): string => join(this.folder, name);
    return [
      `--config-file=${at('daemon.json')}`,
      `--host=unix://${this.socket}`,
      `--data-root=${at('data')}`,
      `--exec-root=${at('exec')}`,
      `--pidfile=${at('docker.pid')}`,
      `--cgroup-parent=/${this.#namespaces.cgroup}`,
    ];
  }

  async #until(what: string, probe: () => Promise<boolean>): Promise<void> {
    const signal = AbortSignal.timeout(READY_MS);
    while (!(await probe())) {
      const daemon = this.#daemon;
      const hasEnded =
        daemon === undefined || daemon.exitCode !== null || daemon.signalCode !== null;
      if (hasEnded) throw new Error(`dockerd exited before ${what}`);
      await delay(POLL_MS, undefined, { signal });
    }
  }

  async #import(image: string): Promise<void> {
    if (await this.get(`/images/${image}/json`).catch(() => false)) return;
    const input = await imageFiles(image);
    const changes = imageSettings(image).flatMap((line) => ['--change', line]);
    await this.docker(['import', ...changes, '-', image], { input });
  }
}

/** Returns the program name of a process, or an empty string if the process has exited. */
function commandOf(pid: number): string {
  try {
    return readFileSync(`/proc/${pid}/comm`, 'utf8').trim();
  } catch {
    return '';
  }
}

async function answersPing(socketPath: string): Promise<boolean> {
  return await new Promise((resolve) => {
    get({ socketPath, path: '/_ping' }, (response) => {
      response.resume();
      resolve(response.statusCode === 200);
    }).on('error', () => resolve(false));
  });
}
