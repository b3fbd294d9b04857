// Models a Docker Engine at the calls of weft's client. Its containers and volumes survive a boot.

import { abortable } from '../../src/core/promises.ts';
import type { EngineEvent } from '../../src/io/docker/engine-objects.ts';
import type { EngineWatcherDeps } from '../../src/io/docker/engine-watcher.ts';
import type { EngineVolume, ListedRun, RunClient } from '../../src/io/docker/run-client.ts';
import type { RunState } from '../../src/io/docker/run-objects.ts';
import type { Mount } from '../../src/protocol/docker/container-spec.ts';
import { TASK_LABEL } from '../../src/runtime/docker/swarm-tasks.ts';
import type { HostKernel } from './host-kernel.ts';
import { type Program, type SimPrograms, stopProgram, type VolumeFile } from './sim-programs.ts';
import { type Process, standIn } from './world.ts';

interface Request {
  readonly Entrypoint: readonly string[];
  readonly Env: readonly string[];
  readonly Labels: Readonly<Record<string, string>>;
  readonly StopTimeout: number;
  readonly HostConfig: { readonly Mounts?: readonly Mount[] };
}

/** Its namespace has its pid as the name. */
export interface Container {
  readonly id: string;
  readonly name: string;
  readonly pid: number;
  readonly request: Request;
  readonly createdAtMs: number;
  program?: Program;
  startedAtMs?: number;
  endedAtMs?: number;
}

export class SimEngine {
  readonly containers: Map<string, Container> = new Map();
  readonly volumes: Map<string, EngineVolume & VolumeFile> = new Map();
  daemon!: Process;
  readonly #programs: SimPrograms;
  readonly #followers = new Set<(event: EngineEvent) => void>();
  #kernel!: HostKernel;
  #bootedAtMs = 0;
  #lastPid = 1_000;

  constructor(programs: SimPrograms) {
    this.#programs = programs;
  }

  boot(kernel: HostKernel): void {
    this.#kernel = kernel;
    this.daemon = kernel.machine.spawn();
    this.#bootedAtMs = Date.now();
    this.#followers.clear();
  }

  /** Returns the client of an agent. `connect` plays the network driver before a start. */
  client(connect: (container: Container) => Promise<void>): RunClient {
    return standIn<RunClient>({
      takesAllNetworks: async () => true,
      hasLiveRestore: () => this.#call(() => false),
      startedAtMs: () => this.#call(() => this.#bootedAtMs),
      volume: (name: string) => this.#call(() => this.volumes.get(name)),
      create: (name: string, request: Request) => this.#call(() => this.#create(name, request)),
      inspect: (name: string) => this.#with(name, stateOf),
      list: () => this.#call(() => [...this.containers.values()].map(listed)),
      start: async (id: string) => {
        const container = await this.#with(id, (one) => one);
        if (container === undefined || container.program !== undefined) return;
        await connect(container);
        await this.#call(() => this.#start(container));
      },
      stop: (id: string, graceS: number) => this.#with(id, (one) => this.#stop(one, graceS)),
      kill: (id: string) => this.#with(id, ({ program }) => program?.process.kill()),
      remove: (id: string) =>
        this.#with(id, (container) => {
          container.program?.process.kill();
          this.#kernel.deleteNamespace(`${container.pid}`);
          this.containers.delete(container.id);
          this.#tell('destroy', container);
        }),
    });
  }

  watchedBy(agent: Process): EngineWatcherDeps['client'] {
    const ping = (signal: AbortSignal) =>
      abortable(
        this.#call(() => {}),
        signal,
      );
    const events = (_: number, onConnected: () => void, signal: AbortSignal) =>
      this.#events(agent, onConnected, signal);
    return { socketPath: 'docker.sock', ping, pingRuntime: ping, events };
  }

  async *#events(agent: Process, onConnected: () => void, signal: AbortSignal) {
    const waiting: EngineEvent[] = [];
    let wake = (): void => {};
    const follow = (event: EngineEvent): void => {
      agent.after(1, () => {
        waiting.push(event);
        wake();
      });
    };
    signal.addEventListener('abort', () => wake());
    await abortable(
      this.#call(() => this.#followers.add(follow)),
      signal,
    );
    onConnected();
    while (!signal.aborted) {
      if (waiting.length > 0) yield waiting.shift()!;
      else
        await new Promise<void>((resolve) => {
          wake = resolve;
        });
    }
    this.#followers.delete(follow);
  }

  #call<Result>(work: () => Result | Promise<Result>): Promise<Result> {
    const { world } = this.daemon;
    return this.daemon.call(() => world.sleep(world.between(1, 20)).then(work));
  }

  #with<Result>(idOrName: string, work: (container: Container) => Result) {
    return this.#call(() => {
      const named = () => [...this.containers.values()].find(({ name }) => name === idOrName);
      const container = this.containers.get(idOrName) ?? named();
      return container && work(container);
    });
  }

  #create(name: string, request: Request): string {
    const pid = ++this.#lastPid;
    const id = `container${pid}`;
    this.containers.set(id, { id, name, pid, request, createdAtMs: Date.now() });
    for (const { Source = '', VolumeOptions } of volumesOf(request)) {
      const labels = VolumeOptions?.Labels ?? {};
      const volume = { driver: { Name: 'local' }, labels, mountpoint: '/dev/null/volume' };
      if (!this.volumes.has(Source))
        this.volumes.set(Source, { ...volume, marks: 0, writer: undefined });
    }
    return id;
  }

  #start(container: Container): void {
    if (container.program !== undefined || !this.containers.has(container.id)) return;
    const { request, pid } = container;
    const kernel = this.#kernel;
    const volume = this.volumes.get(volumesOf(request)[0]?.Source ?? '');
    const launch = {
      id: request.Labels[TASK_LABEL]!,
      argv: request.Entrypoint,
      env: request.Env,
      volume,
    };
    const program = this.#programs.launch(kernel, kernel.addNamespace(`${pid}`), launch);
    Object.assign(container, { program, startedAtMs: Date.now() });
    program.process.atExit.add(() => {
      container.endedAtMs = Date.now();
      this.daemon.after(1, () => this.#tell('die', container, { exitCode: `${program.exitCode}` }));
    });
    this.#tell('start', container);
  }

  async #stop(container: Container, graceS: number): Promise<void> {
    const { program } = container;
    if (program === undefined || program.process.isDead) return;
    this.#tell('kill', container, { signal: '15' });
    await stopProgram(program, graceS * 1_000);
  }

  #tell(action: string, { id, name, request }: Container, more = {}): void {
    const attributes = { ...request.Labels, name, ...more };
    for (const follow of this.#followers) follow({ type: 'container', action, id, attributes });
  }
}

export function isUp({ program }: Container): boolean {
  return program?.process.isDead === false;
}

function volumesOf({ HostConfig: { Mounts = [] } }: Request): Mount[] {
  return Mounts.filter(({ Type }) => Type === 'volume');
}

function listed(container: Container): ListedRun {
  const { id, name, request } = container;
  const writable = volumesOf(request).map(({ Source = '' }) => Source);
  return { id, name, labels: request.Labels, isUp: isUp(container), writable };
}

function stateOf(container: Container): RunState {
  const { id, name, pid, request, program, createdAtMs, startedAtMs, endedAtMs } = container;
  const ended = program === undefined ? 'created' : 'exited';
  return {
    ...{ id, name, createdAtMs, startedAtMs, endedAtMs, labels: request.Labels },
    status: isUp(container) ? 'running' : ended,
    pid: isUp(container) ? pid : 0,
    // The engine gives a container that a boot has ended the code 255.
    exitCode: program?.process.isDead ? (program.exitCode ?? 255) : 0,
    ...{ stopSignal: 15, stopTimeoutS: request.StopTimeout },
    ...{ outOfMemory: false, health: undefined, tty: false, anonymousVolumes: [] },
  };
}
