import { randomUUID } from 'node:crypto';
import { setTimeout as delay } from 'node:timers/promises';
import type { Test } from 'tap';
import { formatHostPort } from '../../../src/core/net/ip.ts';
import { allReady, eventually, LabAgent } from './cluster.ts';
import type { Lab } from './lab.ts';

/** Cluster of lab agents with several managers. */
export interface ManagedCluster {
  readonly lab: Lab;
  readonly managers: readonly LabAgent[];
  readonly workers: readonly LabAgent[];
  readonly agents: readonly LabAgent[];
}

/**
 * Starts agents on new hosts and forms a cluster. The first `managers` agents become managers.
 *
 * @param request - Body of `POST /swarm/init`.
 * @param prepare - Callback for each agent before the agent starts.
 */
export async function startManagers(
  lab: Lab,
  { managers: count, workers }: { readonly managers: number; readonly workers: number },
  request: object = { State: { HighlyAvailable: true } },
  prepare: (agent: LabAgent) => void = () => {},
): Promise<ManagedCluster> {
  const agents = Array.from(
    { length: count + workers },
    (_, index) => new LabAgent(lab, lab.addHost(`host${index + 1}`)),
  );
  for (const agent of agents) prepare(agent);
  await Promise.all(agents.map((agent) => agent.start()));
  const [first, ...others] = agents;
  if (first === undefined) throw new RangeError('Cannot start a cluster of no hosts');
  await first.api.json('POST', '/swarm/init', { body: request });
  for (const [index, agent] of others.entries()) {
    await join(first, agent, index < count - 1 ? 'manager' : 'worker');
  }
  await allReady(first, agents.length);
  return { lab, agents, managers: agents.slice(0, count), workers: agents.slice(count) };
}

/** Joins `agent` to the cluster of the manager `through`. */
export async function join(
  through: LabAgent,
  agent: LabAgent,
  role: 'manager' | 'worker',
): Promise<void> {
  const { stdout } = await through.weft('join-token', '-q', role);
  await agent.weft('join', '--token', stdout.trim(), formatHostPort(through.host.address, 2377));
}

/** Promotes or demotes a node, as `docker node promote` and `docker node demote` do. */
export async function setRole(
  through: LabAgent,
  { host }: LabAgent,
  Role: 'manager' | 'worker',
): Promise<void> {
  await eventually(`${host.name} gets the role ${Role}`, async () => {
    const node = (await through.api.json('GET', `/nodes/${host.name}`)) as {
      readonly ID: string;
      readonly Version: { readonly Index: number };
      readonly Spec: object;
    };
    const request = { query: { version: node.Version.Index }, body: { ...node.Spec, Role } };
    try {
      await through.api.json('POST', `/nodes/${node.ID}/update`, request);
      return true;
    } catch (error) {
      // The node's own reports also change the version.
      if (String(error).includes('update out of sequence')) return undefined;
      throw error;
    }
  });
}

/** Waits until one of `agents` reports a leader that is among `agents`, and returns that leader. */
export async function leaderOf(agents: readonly LabAgent[]): Promise<LabAgent> {
  return await eventually('one of the managers is the leader', async () => {
    for (const agent of agents) {
      const nodes = await agent.list('node', 'ls').catch(() => []);
      const leader = nodes.find((node) => Object.values(node).includes('Leader'));
      const found = agents.find(({ host }) => Object.values(leader ?? {}).includes(host.name));
      if (found !== undefined) return found;
    }
    return undefined;
  });
}

/** Checks whether an agent reports itself as a manager. */
export async function isManager(agent: LabAgent): Promise<boolean> {
  const { Swarm } = (await agent.api.json('GET', '/info')) as {
    readonly Swarm: { readonly ControlAvailable: boolean };
  };
  return Swarm.ControlAvailable;
}

/** Prints the end of each agent's log at teardown if the test failed. */
export function logOnFailure(t: Test, agents: readonly LabAgent[]): void {
  t.teardown(() => {
    for (const { host, log } of t.passing() ? [] : agents) t.comment(host.name, log.slice(-8_000));
  });
}

/** Attempted write and its outcome. */
interface Write {
  readonly name: string;
  readonly outcome: 'acknowledged' | 'refused' | 'unknown';
  readonly tookMs: number;
}

/** Number of concurrent writes. */
const LOOPS = 2;
/** Pause of a loop after a manager has failed it. */
const BACKOFF_MS = 20;
/** Pause of a loop after an acknowledged write. Without it, the managers use a whole core. */
const PAUSE_MS = 400;
/** Time at full speed before a fault, in which the loops fall out of step. */
const RUN_UP_MS = 200;

/**
 * Client that continuously writes to the cluster through each manager in turn and records the
 * outcomes. In the end, acknowledged writes must exist and refused writes must not.
 */
export class WriteLedger {
  readonly writes: Write[] = [];
  readonly #agents: readonly LabAgent[];
  readonly #name: string = `write-${randomUUID()}`;
  readonly #loops: Promise<void>;
  #isOver = false;
  /** Aborted while the loops must not pause. */
  #pauses = new AbortController();

  /** @param agents - Managers to write through. Each write goes to the next running manager. */
  constructor(agents: readonly LabAgent[]) {
    this.#agents = agents;
    const loops = Array.from({ length: LOOPS }, (_, loop) => this.#run(loop));
    this.#loops = Promise.all(loops).then(() => {});
  }

  /**
   * Waits until `count` writes that began after this call are acknowledged. Returns the wait in
   * milliseconds.
   */
  async nextAcknowledged(count = 1): Promise<number> {
    const startedAt = performance.now();
    const wanted = this.#acknowledged().length + LOOPS + count;
    const areThere = async () => this.#acknowledged().length >= wanted || undefined;
    await this.#withoutPauses(() => eventually('a write is acknowledged', areThere, 60_000));
    return performance.now() - startedAt;
  }

  /** Injects a fault while the loops write at full speed, so that it hits writes in progress. */
  async interrupt<Result>(fault: () => Result | Promise<Result>): Promise<Result> {
    return await this.#withoutPauses(async () => {
      await delay(RUN_UP_MS);
      return await fault();
    });
  }

  /**
   * Stops writing and compares the recorded outcomes with the cluster's configs.
   *
   * @returns the acknowledged writes that are missing, and the refused writes that exist
   */
  async end(
    reader: LabAgent,
  ): Promise<{ readonly missing: readonly string[]; readonly phantoms: readonly string[] }> {
    this.#isOver = true;
    await this.#loops;
    const configs = (await reader.api.json('GET', '/configs')) as readonly {
      readonly Spec: { readonly Name: string };
    }[];
    const there = new Set(configs.map(({ Spec }) => Spec.Name));
    const named = (outcome: Write['outcome']) =>
      this.writes.flatMap((write) => (write.outcome === outcome ? [write.name] : []));
    return {
      missing: named('acknowledged').filter((name) => !there.has(name)),
      phantoms: named('refused').filter((name) => there.has(name)),
    };
  }

  async #withoutPauses<Result>(work: () => Promise<Result>): Promise<Result> {
    this.#pauses.abort();
    try {
      return await work();
    } finally {
      this.#pauses = new AbortController();
    }
  }

  #acknowledged(): readonly Write[] {
    return this.writes.filter(({ outcome }) => outcome === 'acknowledged');
  }

  async #run(loop: number): Promise<void> {
    for (let turn = 0; !this.#isOver; turn += 1) {
      const agent = this.#agents[(loop + turn) % this.#agents.length];
      if (agent?.isRunning !== true) {
        await delay(BACKOFF_MS);
        continue;
      }
      const name = `${this.#name}-${loop}-${turn}`;
      const startedAt = performance.now();
      const body = { Name: name, Data: Buffer.from(name).toString('base64') };
      const outcome = await agent.api
        .json('POST', '/configs/create', { body })
        .then(() => 'acknowledged' as const, outcomeOf);
      this.writes.push({ name, outcome, tookMs: performance.now() - startedAt });
      if (outcome !== 'acknowledged') await delay(BACKOFF_MS);
      else await delay(PAUSE_MS, undefined, { signal: this.#pauses.signal }).catch(() => {});
    }
  }
}

/**
 * Classifies a failed write. Status 4xx is a refusal. After any other failure, such as 503, the
 * write may have succeeded.
 */
function outcomeOf(error: unknown): Write['outcome'] {
  const { detail } = error as { readonly detail?: { readonly status?: number } };
  const status = detail?.status ?? 500;
  return status >= 400 && status < 500 ? 'refused' : 'unknown';
}
