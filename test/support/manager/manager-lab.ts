import { createHash } from 'node:crypto';
import { setImmediate } from 'node:timers/promises';
import type { CancelSchedule, Schedule } from '../../../src/core/capabilities.ts';
import { type Clock, type Random, SILENT_LOG } from '../../../src/core/capabilities.ts';
import type { Store } from '../../../src/core/store.ts';
import { PARTS } from '../../../src/features/manager-parts.ts';
import type { HostFacts } from '../../../src/manager/api/system-objects.ts';
import { Manager, type ManagerDeps } from '../../../src/manager/manager.ts';
import { type InitClusterOptions, initCluster } from '../../../src/manager/objects/init-cluster.ts';
import type { TaskEjection } from '../../../src/protocol/messages/ejection.ts';
import { copyStore } from '../../../src/store/copy.ts';
import { MemoryStore } from '../../../src/store/memory.ts';
import { seededRandom } from '../seed.ts';
import { FAKE_CERTIFICATES } from './fake-certificates.ts';
import { FULL_PASS_CHECK } from './full-pass.ts';

export { seededRandom };

/** Wall-clock time at which every manager lab starts. */
const EPOCH_MS = Date.UTC(2026, 0, 1);

/** Fake clock with timers. Time moves only when a test advances the clock. */
export class FakeTime implements Clock {
  #nowMs = 1_000;
  #setMs = 0;
  readonly #timers = new Map<symbol, { readonly atMs: number; readonly task: () => void }>();

  nowMs(): number {
    return this.#nowMs;
  }

  epochMs(): number {
    return EPOCH_MS + this.#nowMs + this.#setMs;
  }

  /** Shifts the wall clock by `ms`, backward if negative. The monotonic clock does not change. */
  setClock(ms: number): void {
    this.#setMs += ms;
  }

  readonly schedule: Schedule = (atMs, task): CancelSchedule => {
    const key = Symbol('timer');
    this.#timers.set(key, { atMs, task });
    return () => this.#timers.delete(key);
  };

  /**
   * Advances time by `ms`. Fires the due timers in order and lets promises settle after each timer.
   */
  async advance(ms: number): Promise<void> {
    const untilMs = this.#nowMs + ms;
    for (;;) {
      await settle();
      const due = [...this.#timers].sort(([, a], [, b]) => a.atMs - b.atMs)[0];
      if (due === undefined || due[1].atMs > untilMs) break;
      this.#timers.delete(due[0]);
      this.#nowMs = Math.max(this.#nowMs, due[1].atMs);
      due[1].task();
    }
    this.#nowMs = untilMs;
    await settle();
  }
}

/** Yields to the event loop so that promises that need no timer can settle. */
export async function settle(): Promise<void> {
  for (let turn = 0; turn < 5; turn += 1) await setImmediate();
}

/** Returns a request's JSON body. As on the wire it has a length, which spares the server a copy. */
export function jsonBody(value: unknown, headers: Record<string, string> = {}): RequestInit {
  if (value === undefined) return {};
  const body = JSON.stringify(value);
  return { body, headers: { ...headers, 'content-length': String(Buffer.byteLength(body)) } };
}

export function sha256(data: Uint8Array): Uint8Array {
  return createHash('sha256').update(data).digest();
}

/** API response with its status and parsed JSON body. */
export interface Answer {
  readonly status: number;
  // biome-ignore lint/suspicious/noExplicitAny: tests read deep into answers and check what they find.
  readonly body: any;
}

/** Description of the host on which a lab's manager runs. */
export const LAB_HOST: HostFacts = {
  hostname: 'alpha',
  platform: { architecture: 'x86_64', os: 'linux' },
  resources: { nanoCpus: 2e9, memoryBytes: 2 ** 32 },
  kernelVersion: '6.12.0',
  operatingSystem: 'Debian GNU/Linux 13 (trixie)',
  stateDirectory: '/var/lib/weft',
};

export interface LabOptions {
  readonly seed?: number;
  readonly store?: Store;
  readonly deps?: Partial<ManagerDeps>;
  readonly cluster?: Partial<InitClusterOptions>;
  readonly localNodeId?: () => string | undefined;
  /** True if the cluster store supports several managers. */
  readonly isStateShared?: boolean;
}

/** Real manager with a fake clock and, by default, an in-memory cluster store. */
export class ManagerLab {
  readonly time: FakeTime = new FakeTime();
  /** Ejections by task ID, as gossip would report them to the manager. */
  readonly ejections: Map<string, TaskEjection> = new Map();
  /** Addresses of the hosts whose kernel answers the leader's probes. */
  readonly livingHosts: Set<string> = new Set();
  readonly random: Random;
  readonly store: Store;
  readonly #options: LabOptions;
  manager: Manager;

  private constructor(options: LabOptions) {
    this.#options = options;
    this.random = seededRandom(options.seed ?? 1);
    this.store = options.store ?? new MemoryStore();
    this.manager = this.#newManager();
  }

  static async start(options: LabOptions = {}): Promise<ManagerLab> {
    const lab = new ManagerLab(options);
    const clock = lab.time;
    await initCluster(lab.store, {
      clock,
      random: lab.random,
      sha256,
      certificates: FAKE_CERTIFICATES,
      addressPools: ['10.0.0.0/8'],
      ...options.cluster,
    });
    await lab.manager.start();
    lab.manager.lead();
    return lab;
  }

  /** Starts another lab on a copy of the cluster store, as the restore of a backup does. */
  async restored(): Promise<ManagerLab> {
    const lab = new ManagerLab({ ...this.#options, store: new MemoryStore() });
    await copyStore(this.store, lab.store);
    await lab.manager.start();
    lab.manager.lead();
    return lab;
  }

  #newManager(): Manager {
    const deps = {
      store: this.store,
      clock: this.time,
      random: this.random,
      log: SILENT_LOG,
      sha256,
      certificates: FAKE_CERTIFICATES,
      schedule: this.time.schedule,
      parts: [...PARTS, FULL_PASS_CHECK],
      probeHost: async (address: string) => this.livingHosts.has(address),
      ...this.#options.deps,
    };
    return new Manager(deps, {
      version: '0.1.0',
      host: LAB_HOST,
      nodeId: this.#options.localNodeId ?? (() => undefined),
      // The lab's manager is the leader even if its host has not joined as a node.
      leaderId: () => this.#options.localNodeId?.() ?? this.#firstManager ?? 'lab',
      isStateShared: () => this.#options.isStateShared ?? false,
      ejectionOf: (_, taskId) => this.ejections.get(taskId),
    });
  }

  get #firstManager(): string | undefined {
    return [...this.manager.state.all('nodes')].find(({ role }) => role === 'manager')?.id;
  }

  /** Stops the manager abruptly and starts a new manager on the same store. */
  async restartManager(): Promise<void> {
    this.manager.stop();
    this.manager = this.#newManager();
    await this.manager.start();
    this.manager.lead();
  }

  async call(method: string, path: string, body?: unknown): Promise<Answer> {
    const init = { method, ...jsonBody(body, { 'content-type': 'application/json' }) };
    const response = await this.manager.api.request(path, init);
    const text = await response.text();
    return { status: response.status, body: text === '' ? undefined : JSON.parse(text) };
  }

  get(path: string): Promise<Answer> {
    return this.call('GET', path);
  }

  post(path: string, body: unknown): Promise<Answer> {
    return this.call('POST', path, body);
  }

  delete(path: string): Promise<Answer> {
    return this.call('DELETE', path);
  }

  /**
   * Returns the tasks whose desired state is running, ready or complete. `service` limits the list
   * to one service.
   */
  async liveTasks(service?: string): Promise<Answer['body'][]> {
    const { body } = await this.get('/tasks');
    const services = service === undefined ? undefined : await this.get(`/services/${service}`);
    return body.filter(
      (task: Answer['body']) =>
        ['running', 'ready', 'complete'].includes(task.DesiredState) &&
        (services === undefined || task.ServiceID === services.body.ID),
    );
  }

  stop(): void {
    this.manager.stop();
  }

  /** Serves a request of the API. While it waits for a change, the time passes. */
  async answer(request: Request): Promise<Response> {
    let isWaiting = request.url.endsWith('/weft/changes/wait');
    const answer = Promise.resolve(this.manager.api.fetch(request)).finally(() => {
      isWaiting = false;
    });
    // The steps are short for a quick answer, and few for a late one.
    for (let stepMs = 100; isWaiting; stepMs *= 3) await this.time.advance(Math.min(stepMs, 1_000));
    return await answer;
  }
}

/** Builds the spec of a replicated service that uses the process runtime. */
export function serviceSpec(
  name: string,
  replicas: number,
  rest: {
    readonly networks?: readonly string[];
    readonly ports?: readonly object[];
    readonly task?: object;
    readonly [field: string]: unknown;
  } = {},
): Record<string, unknown> {
  const { networks, ports, task, ...fields } = rest;
  return {
    Name: name,
    Labels: { 'weft.runtime': 'process' },
    TaskTemplate: {
      ContainerSpec: { Command: ['/bin/server'], Args: ['--verbose'] },
      ...(networks === undefined ? {} : { Networks: networks.map((Target) => ({ Target })) }),
      ...task,
    },
    Mode: { Replicated: { Replicas: replicas } },
    ...(ports === undefined ? {} : { EndpointSpec: { Ports: ports } }),
    ...fields,
  };
}
