import { setTimeout as delay } from 'node:timers/promises';
import type { Random } from '../../../src/core/capabilities.ts';
import { SERVICE_LABEL } from '../../../src/protocol/options/discovery-labels.ts';
import { BUSYBOX_IMAGE } from '../docker/docker-images.ts';
import { eventually } from '../lab/cluster.ts';
import { seededRandom } from '../seed.ts';
import { type Baseline, differences } from './checker.ts';
import type { ContainerBody, EngineApi } from './engine-api.ts';
import type { NamespaceFact } from './facts.ts';
import { NameWatch } from './name-watch.ts';
import type { Observer } from './observer.ts';
import {
  applyVerb,
  chooseVerb,
  makeSlots,
  type NetworkNames,
  namesOf,
  type Slot,
  type Verb,
} from './plan.ts';
import { NETWORK_LABEL } from './truth.ts';

/** File whose presence makes a container's health check fail. */
const UNHEALTHY_FILE = '/tmp/ill';
const NANOSECONDS = 1e9;
/** Published port of the `web` service. */
const PUBLISHED_PORT = 18_080;
/** Timeout for the cluster to converge: leases are released and gossip has reached every node. */
const SETTLE_MS = 30_000;
const SETTLE_POLL_MS = 500;
/**
 * Discovered services and their `weft.port` labels. The number before a colon is the published
 * port.
 */
const SERVICES = [
  { name: 'web', port: `${PUBLISHED_PORT}:80` },
  { name: 'api', port: '80' },
] as const;

/** Parameters of a run that starts, changes and removes containers at random. */
export interface ChurnOptions {
  /** Seed for the random choices. The seed does not determine the timing of the actions. */
  readonly seed: number;
  readonly containers: number;
  readonly networks: NetworkNames;
}

/** Statistics of a finished churn run. */
export interface ChurnReport {
  readonly actions: number;
  /** Number of DNS names that were removed. */
  readonly names: number;
  /** Longest time for which a removed name still resolved. */
  readonly longestStaleMs: number;
}

/**
 * Creates the discovered services with temporary containers and returns the hosts' baseline. The
 * services outlive those containers by several minutes.
 */
export async function prepareServices(
  observer: Observer,
  networks: NetworkNames,
): Promise<Baseline> {
  const [host] = observer.hosts;
  if (host === undefined) throw new RangeError('There is no host');
  const anchors = SERVICES.map((_, id) => ({ id, kind: 'labelled', name: `anchor${id}` }) as const);
  await Promise.all(anchors.map((one) => host.api.run(one.name, bodyOf(one, networks))));
  const baseline = await eventually('all hosts have the published port', async () => {
    const found = await observer.baseline();
    const isReady = ({ table }: NamespaceFact) =>
      table.join(' ').split(/[\s,]/).includes(String(PUBLISHED_PORT));
    return [...found.values()].every(isReady) ? found : undefined;
  });
  for (const { name } of anchors) await host.api.remove(name);
  return baseline;
}

/**
 * Test driver that starts, changes and removes containers on all hosts in parallel. Between runs,
 * the driver compares the engines' containers with weft's state.
 */
export class Churn {
  readonly #observer: Observer;
  readonly #baseline: Baseline;
  readonly #options: ChurnOptions;
  readonly #random: Random;
  readonly #slots: readonly Slot[];
  readonly #watch: NameWatch;
  /** Current and former container names, by network. BOUNDED by the number of actions in a test. */
  readonly #usedNames = new Map<string, Set<string>>();
  #actions = 0;

  constructor(observer: Observer, baseline: Baseline, options: ChurnOptions) {
    this.#observer = observer;
    this.#baseline = baseline;
    this.#options = options;
    this.#random = seededRandom(options.seed);
    this.#slots = makeSlots(options.containers, observer.hosts.length);
    const asks = observer.hosts.map((host) => [host.host.name, observer.asksOf(host)] as const);
    this.#watch = new NameWatch(new Map(asks));
  }

  /** Starts all containers. */
  async fill(): Promise<void> {
    this.#watch.start();
    await this.#onEachHost(async (slots) => {
      for (const slot of slots) await this.#do(slot, 'run');
    });
  }

  /**
   * Performs random container actions for the given time. Hosts work in parallel, each on one
   * action at a time.
   */
  async run(milliseconds: number): Promise<void> {
    const endMs = performance.now() + milliseconds;
    await this.#onEachHost(async (slots) => {
      while (performance.now() < endMs) {
        const slot = slots[Math.floor(this.#random.next() * slots.length)];
        if (slot !== undefined) await this.#do(slot, chooseVerb(slot, this.#random));
      }
    });
  }

  /** Removes all containers. */
  async clear(): Promise<void> {
    await this.#onEachHost(async (slots) => {
      for (const slot of slots) if (slot.status !== 'absent') await this.#do(slot, 'remove');
    });
  }

  /**
   * Waits until weft's state matches the engines. Returns the differences that remain at the
   * timeout.
   */
  async settle(): Promise<readonly string[]> {
    const deadlineMs = performance.now() + SETTLE_MS;
    for (;;) {
      const facts = await this.#observer.facts(this.#usedNames);
      const found = differences(facts, this.#baseline);
      if (found.length === 0 || performance.now() > deadlineMs) return found;
      await delay(SETTLE_POLL_MS);
    }
  }

  /**
   * Waits until the last removed names stop resolving. Returns the stale DNS answers and the
   * statistics.
   */
  async end(): Promise<{ readonly stale: readonly string[]; readonly report: ChurnReport }> {
    await this.#watch.end();
    const { stale, count: names, longestMs: longestStaleMs } = this.#watch;
    return { stale, report: { actions: this.#actions, names, longestStaleMs } };
  }

  /** Stops the DNS polling. Safe to call at any time, including after a failure. */
  async stop(): Promise<void> {
    await this.#watch.stop();
  }

  async #onEachHost(work: (slots: readonly Slot[]) => Promise<void>): Promise<void> {
    const each = this.#observer.hosts.map((_, host) =>
      work(this.#slots.filter((slot) => slot.host === host)),
    );
    await Promise.all(each);
  }

  async #do(slot: Slot, verb: Verb): Promise<void> {
    const api = this.#observer.hosts[slot.host]?.api;
    if (api === undefined) throw new RangeError(`There is no host ${slot.host}`);
    const { networks } = this.#options;
    const { name } = slot;
    const before = namesOf(slot, networks);
    applyVerb(slot, verb);
    const after = namesOf(slot, networks);
    const has = (list: typeof after, [network, name]: (typeof after)[number]): boolean =>
      list.some((one) => one[0] === network && one[1] === name);
    for (const one of after) {
      if (!has(before, one)) this.#watch.back(...one);
      this.#remember(...one);
    }
    try {
      await this.#callEngine(api, slot, verb, name);
    } catch (error) {
      throw new Error(`Cannot ${verb} ${name}, a ${slot.kind} container`, { cause: error });
    }
    this.#actions += 1;
    for (const one of before) if (!has(after, one)) this.#watch.gone(...one);
  }

  /**
   * Performs an action on a container through the engine's API.
   *
   * @param name - Container name before the action. Differs from `slot.name` for a rename.
   */
  async #callEngine(api: EngineApi, slot: Slot, verb: Verb, name: string): Promise<void> {
    const { second } = this.#options.networks;
    switch (verb) {
      case 'run':
        return await api.run(name, bodyOf(slot, this.#options.networks));
      case 'remove':
        return await api.remove(name);
      case 'rename':
        return await api.act(name, 'rename', { name: slot.name });
      case 'connect':
      case 'disconnect':
        return await api.network(name, second, verb);
      case 'sicken':
        return await api.exec(name, ['touch', UNHEALTHY_FILE]);
      case 'heal':
        return await api.exec(name, ['rm', '-f', UNHEALTHY_FILE]);
      default:
        return await api.act(name, verb);
    }
  }

  #remember(network: string, name: string): void {
    const known = this.#usedNames.get(network) ?? new Set();
    this.#usedNames.set(network, known.add(name));
  }
}

/** Returns the body of the engine request that creates a slot's container. */
export function bodyOf(
  { id, kind }: Pick<Slot, 'id' | 'kind'>,
  { first }: NetworkNames,
): ContainerBody {
  const body = { Image: BUSYBOX_IMAGE, Cmd: ['serve'] };
  const { name, port } = SERVICES[id % SERVICES.length] ?? SERVICES[0];
  const labels = { [SERVICE_LABEL]: name, [NETWORK_LABEL]: first, 'weft.port': port };
  const onWeft = { HostConfig: { NetworkMode: first } };
  const check = {
    Test: ['CMD-SHELL', `[ ! -e ${UNHEALTHY_FILE} ]`],
    Interval: NANOSECONDS,
    Timeout: 10 * NANOSECONDS,
    Retries: 1,
  };
  switch (kind) {
    case 'plain':
      return body;
    case 'weft':
      return { ...body, ...onWeft };
    case 'labelled':
      return { ...body, ...onWeft, Labels: labels };
    case 'labelled-bridge':
      return { ...body, Labels: labels };
    case 'checked':
      return { ...body, ...onWeft, Labels: labels, Healthcheck: check };
  }
}
