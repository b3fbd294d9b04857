import { EventEmitter, once } from 'node:events';
import type { Mount } from '../../../src/protocol/docker/container-spec.ts';
import { FakeEngine } from '../../support/docker/fake-engine.ts';

/** A container of a {@link FakeDocker}. */
export interface FakeContainer {
  readonly id: string;
  readonly name: string;
  /** Body of the request that created the container. */
  readonly request: FakeContainerRequest;
  status: string;
  pid: number;
  exitCode: number;
  outOfMemory: boolean;
  health: { Status: string; Log: { ExitCode: number; Output: string }[] } | undefined;
  /** Network connect requests that the container received after its creation. */
  readonly connected: unknown[];
  readonly createdAtMs: number;
  readonly mounts: readonly { Type: string; Name: string; Destination: string }[];
}

/** Fields of a container create request that the fake engine reads. */
export interface FakeContainerRequest {
  readonly Image: string;
  readonly Labels: Readonly<Record<string, string>>;
  readonly Tty?: boolean;
  readonly StopSignal?: string;
  readonly StopTimeout?: number;
  readonly HostConfig?: { readonly Mounts: readonly Mount[]; readonly Binds?: readonly string[] };
  readonly Healthcheck?: { readonly Test?: readonly string[] };
}

type Answer = readonly [status: number, body: unknown];
const NO_CONTENT: Answer = [204, undefined];

/** Fake Docker Engine that tracks container state without running any process. */
export class FakeDocker extends FakeEngine {
  /** Containers, by ID. */
  readonly containers: Map<string, FakeContainer> = new Map();
  readonly images: Set<string> = new Set();
  /** Image pulls so far, each as `name tag`. */
  readonly pulls: string[] = [];
  readonly volumes: unknown[] = [];
  /** Volumes that containers have created, by name, as an inspection returns them. */
  readonly disk: Map<string, object> = new Map();
  /** Paths of the `VOLUME` instructions of every image. */
  imagePaths: readonly string[] = [];
  /** Response body for log requests. */
  logBytes: Uint8Array = new Uint8Array();
  /** Timeout parameter `t` of each stop request. */
  readonly stops: string[] = [];
  /** Hook for injecting errors. A returned response replaces the normal handling of the request. */
  refuse: (request: string) => Answer | undefined = () => undefined;
  /** Exit code that a container gets from a stop request. */
  exitCodeOfStop = 0;
  hasLiveRestore = false;
  /** Further fields of `GET /info`. */
  info: object = {};
  /** Start of the engine. All containers start on 2 January 2026. */
  startedAt = '2026-01-01T00:00:00Z';
  readonly #removals = new EventEmitter();
  #made = 0;

  constructor(socketPath: string) {
    super(socketPath);
    this.route = ({ method, path, query, body }) => {
      const request = `${method} ${path}`;
      return this.refuse(request) ?? this.#serve(request, query, body);
    };
  }

  /** Adds a container directly, without an API request. */
  add(name: string, request: FakeContainerRequest, status = 'created'): FakeContainer {
    this.#made += 1;
    const container: FakeContainer = {
      id: `container${this.#made}`,
      name,
      request,
      status,
      pid: status === 'running' ? 1_000 + this.#made : 0,
      exitCode: 0,
      outOfMemory: false,
      health: undefined,
      connected: [],
      createdAtMs: this.#made,
      mounts: this.#mount(request.HostConfig?.Mounts ?? []),
    };
    this.containers.set(container.id, container);
    return container;
  }

  /** Returns the container with the given name or ID. @throws {Error} if no container matches */
  named(name: string): FakeContainer {
    const found = this.#find(name);
    if (found === undefined) throw new Error(`There is no container ${name}`);
    return found;
  }

  /** Simulates the exit of a container's process and emits a `die` event. */
  end(container: FakeContainer, exitCode: number): void {
    container.status = 'exited';
    container.pid = 0;
    container.exitCode = exitCode;
    this.happened('die', container, { exitCode: String(exitCode) });
  }

  /** Removes a container as `docker rm -f` does. */
  drop(container: FakeContainer): void {
    const { status } = container;
    this.containers.delete(container.id);
    if (status === 'running') this.happened('die', container, { exitCode: '137' });
    this.happened('destroy', container);
    this.#removals.emit('removed');
  }

  async untilRemoved(name: string): Promise<void> {
    while (this.#find(name) !== undefined) await once(this.#removals, 'removed');
  }

  /** Emits a container event. */
  happened(action: string, { id, name, request }: FakeContainer, more: object = {}): void {
    this.tell('container', action, id, { ...request.Labels, name, ...more });
  }

  /** Sets a container's health status and emits the matching event. */
  setHealth(container: FakeContainer, status: string, output = ''): void {
    const exitCode = status === 'healthy' ? 0 : 1;
    container.health = { Status: status, Log: [{ ExitCode: exitCode, Output: output }] };
    this.happened(`health_status: ${status}`, container);
  }

  #mount(requested: readonly Mount[]): FakeContainer['mounts'] {
    const ofImage = this.imagePaths
      .filter((path) => !requested.some(({ Target }) => Target?.startsWith(path)))
      .map((Target): Mount => ({ Type: 'volume', Target }));
    return [...requested, ...ofImage].flatMap(
      ({ Type, Source, Target = '', VolumeOptions }, at) => {
        if (Type !== 'volume') return [];
        const Name = Source ?? `${this.#made}a${at}`.padStart(64, '0');
        if (!this.disk.has(Name)) this.disk.set(Name, { Labels: VolumeOptions?.Labels });
        return { Type, Name, Destination: Target.replace(/\/$/, '') };
      },
    );
  }

  #serveVolume(method: string | undefined, name: string): Answer {
    if (!this.disk.has(name)) return notFound('volume');
    if (method === 'GET') return [200, this.disk.get(name)];
    const mounts = [...this.containers.values()].flatMap((container) => container.mounts);
    if (mounts.some(({ Name }) => Name === name)) return [409, { message: 'volume is in use' }];
    this.disk.delete(name);
    return NO_CONTENT;
  }

  #find(reference: string): FakeContainer | undefined {
    const byId = this.containers.get(reference);
    return byId ?? [...this.containers.values()].find(({ name }) => name === reference);
  }

  #serve(request: string, query: URLSearchParams, body: unknown): Answer {
    if (request === 'POST /containers/create') {
      return this.#create(query.get('name') ?? '', body as FakeContainerRequest);
    }
    if (request === 'GET /info')
      return [200, { LiveRestoreEnabled: this.hasLiveRestore, ...this.info }];
    if (request === 'GET /networks/bridge') return [200, { Created: this.startedAt }];
    if (request === 'GET /containers/json') return [200, this.#list(query.get('filters') ?? '{}')];
    if (request === 'POST /volumes/create') {
      this.volumes.push(body);
      return [201, {}];
    }
    const [, method, volume] = /^(\w+) \/volumes\/(.+)$/.exec(request) ?? [];
    if (volume !== undefined) return this.#serveVolume(method, volume);
    if (request === 'POST /images/create') {
      this.pulls.push(`${query.get('fromImage')} ${query.get('tag')}`);
      return [200, { error: 'no route to the registry' }];
    }
    if (request === 'GET /images/json') return [200, [...this.images].map((Id) => ({ Id }))];
    const [, image] = /^GET \/images\/(.+)\/json$/.exec(request) ?? [];
    if (image !== undefined) {
      return this.images.has(decodeURIComponent(image)) ? [200, { Id: image }] : notFound('image');
    }
    if (/^POST \/networks\/.+\/connect$/.test(request)) {
      const { Container } = body as { readonly Container: string };
      this.named(Container).connected.push({ request, body });
      return [200, undefined];
    }
    return this.#serveContainer(request, query);
  }

  #serveContainer(request: string, query: URLSearchParams): Answer {
    const [, method, reference = '', action] =
      /^(\w+) \/containers\/([^/]+)\/?(\w*)$/.exec(request) ?? [];
    const container = this.#find(decodeURIComponent(reference));
    if (container === undefined) return notFound(`container: ${reference}`);
    if (method === 'DELETE') {
      this.drop(container);
      const anonymous = container.mounts.filter(({ Name }) => Name.startsWith('0'));
      if (query.get('v') === 'true') for (const { Name } of anonymous) this.disk.delete(Name);
      return NO_CONTENT;
    }
    switch (action) {
      case 'json':
        return [200, inspection(container)];
      case 'logs':
        return [200, this.logBytes];
      case 'start':
        return this.#start(container);
      case 'stop':
        this.stops.push(query.get('t') ?? '');
        if (container.status !== 'running') return [304, undefined];
        this.happened('kill', container, { signal: '15' });
        this.end(container, this.exitCodeOfStop);
        return NO_CONTENT;
      case 'kill':
        if (container.status !== 'running') return [409, { message: 'is not running' }];
        this.end(container, 137);
        return NO_CONTENT;
      default:
        return notFound('page');
    }
  }

  #create(name: string, request: FakeContainerRequest): Answer {
    if (!this.images.has(request.Image))
      return [404, { message: `No such image: ${request.Image}` }];
    if (this.#find(name) !== undefined) return [409, { message: `Conflict: ${name}` }];
    return [201, { Id: this.add(name, request).id }];
  }

  #start(container: FakeContainer): Answer {
    if (container.status === 'running') return [304, undefined];
    container.status = 'running';
    container.pid = 1_000 + this.#made;
    const [kind = 'NONE'] = container.request.Healthcheck?.Test ?? [];
    if (kind !== 'NONE') container.health = { Status: 'starting', Log: [] };
    this.happened('start', container);
    return NO_CONTENT;
  }

  #list(filters: string): object[] {
    const { label = [] } = JSON.parse(filters) as { readonly label?: readonly string[] };
    return [...this.containers.values()]
      .filter(({ request }) => label.every((key) => key in request.Labels))
      .map(({ id, name, status, request }) => ({
        Id: id,
        Names: [`/${name}`],
        State: status,
        Labels: request.Labels,
        Mounts: request.HostConfig?.Mounts.map(({ Type, Source, ReadOnly }) => ({
          [Type === 'volume' ? 'Name' : 'Source']: Source,
          RW: !ReadOnly,
        })),
      }));
  }
}

function inspection({ id, name, request, ...state }: FakeContainer): object {
  return {
    Id: id,
    Name: `/${name}`,
    Created: new Date(state.createdAtMs).toISOString(),
    Mounts: state.mounts,
    HostConfig: request.HostConfig,
    State: {
      Status: state.status,
      Pid: state.pid,
      ExitCode: state.exitCode,
      OOMKilled: state.outOfMemory,
      StartedAt: '2026-01-02T00:00:00Z',
      FinishedAt: state.status === 'exited' ? '2026-01-02T03:04:05.678Z' : '0001-01-01T00:00:00Z',
      ...(state.health === undefined ? {} : { Health: state.health }),
    },
    Config: {
      Labels: request.Labels,
      StopSignal: request.StopSignal,
      StopTimeout: request.StopTimeout,
      Tty: request.Tty ?? false,
      Healthcheck: request.Healthcheck ?? null,
    },
  };
}

function notFound(what: string): Answer {
  return [404, { message: `No such ${what}` }];
}
