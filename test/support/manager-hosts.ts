import { randomUUID } from 'node:crypto';
import type { Test } from 'tap';
import { formatHostPort } from '../../src/core/ip.ts';
import { allReady, eventually, LabAgent } from './cluster.ts';
import type { Lab } from './lab.ts';

/** Hosts with agents in one cluster with several managers. */
export interface ManagedCluster {
  readonly lab: Lab;
  readonly managers: readonly LabAgent[];
  readonly workers: readonly LabAgent[];
  readonly agents: readonly LabAgent[];
}

/**
 * Starts agents on new hosts, the first `managers` of which manage the cluster.
 *
 * @param request - Of `POST /swarm/init`.
 * @param prepare - Called with each agent before it starts.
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

/** Takes a host into the cluster of `through`. */
export async function join(
  through: LabAgent,
  agent: LabAgent,
  role: 'manager' | 'worker',
): Promise<void> {
  const { stdout } = await through.weft('join-token', '-q', role);
  await agent.weft('join', '--token', stdout.trim(), formatHostPort(through.host.address, 2377));
}

/** Makes a node a manager or a worker, as `docker node promote` and `demote` do. */
export async function setRole(
  through: LabAgent,
  { host }: LabAgent,
  Role: 'manager' | 'worker',
): Promise<void> {
  const node = (await through.api.json('GET', `/nodes/${host.name}`)) as {
    readonly ID: string;
    readonly Version: { readonly Index: number };
    readonly Spec: object;
  };
  await through.api.json('POST', `/nodes/${node.ID}/update`, {
    query: { version: node.Version.Index },
    body: { ...node.Spec, Role },
  });
}

/** The manager that leads, as one of `agents` knows it; waits until there is one among them. */
export async function leaderOf(agents: readonly LabAgent[]): Promise<LabAgent> {
  return await eventually('one of the managers leads', async () => {
    for (const agent of agents) {
      const nodes = await agent.list('node', 'ls').catch(() => []);
      const leader = nodes.find((node) => Object.values(node).includes('Leader'));
      const found = agents.find(({ host }) => Object.values(leader ?? {}).includes(host.name));
      if (found !== undefined) return found;
    }
    return undefined;
  });
}

/** Says if an agent answers as a manager. */
export async function isManager(agent: LabAgent): Promise<boolean> {
  const { Swarm } = (await agent.api.json('GET', '/info')) as {
    readonly Swarm: { readonly ControlAvailable: boolean };
  };
  return Swarm.ControlAvailable;
}

/** Prints the ends of the agents' logs if a test has failed. */
export function logOnFailure(t: Test, agents: readonly LabAgent[]): void {
  t.teardown(() => {
    for (const { host, log } of t.passing() ? [] : agents) t.comment(host.name, log.slice(-8_000));
  });
}

/** One write that was tried: acknowledged, refused, or without an answer. */
interface Write {
  readonly name: string;
  readonly outcome: 'acknowledged' | 'refused' | 'unknown';
  readonly tookMs: number;
}

/** Writes that are under way at a time. */
const LOOPS = 2;

/**
 * Writes to the cluster all the time, through one manager after the other, and remembers what came of it: what was
 * acknowledged must be there in the end, what was refused must not.
 */
export class WriteLedger {
  readonly writes: Write[] = [];
  readonly #agents: readonly LabAgent[];
  readonly #name: string = `write-${randomUUID()}`;
  readonly #loops: Promise<void>;
  #isOver = false;

  /** @param agents - Of managers; a write that is not answered by one is tried at the next. */
  constructor(agents: readonly LabAgent[]) {
    this.#agents = agents;
    const loops = Array.from({ length: LOOPS }, (_, loop) => this.#run(loop));
    this.#loops = Promise.all(loops).then(() => {});
  }

  /** Resolves once a write was acknowledged that began after this call, with how long that took. */
  async nextAcknowledged(): Promise<number> {
    const startedAt = performance.now();
    const known = this.#acknowledged().length;
    await eventually(
      'a write is acknowledged',
      async () => (this.#acknowledged().length > known + LOOPS ? true : undefined),
      60_000,
    );
    return performance.now() - startedAt;
  }

  /** Ends, and compares with what is there. @returns what is missing, and what should not be there */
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

  #acknowledged(): readonly Write[] {
    return this.writes.filter(({ outcome }) => outcome === 'acknowledged');
  }

  async #run(loop: number): Promise<void> {
    for (let turn = 0; !this.#isOver; turn += 1) {
      const agent = this.#agents[(loop + turn) % this.#agents.length];
      if (agent?.isRunning !== true) {
        await new Promise((resolve) => setTimeout(resolve, 20)); // as a client that tries again
        continue;
      }
      const name = `${this.#name}-${loop}-${turn}`;
      const startedAt = performance.now();
      const body = { Name: name, Data: Buffer.from(name).toString('base64') };
      const outcome = await agent.api
        .json('POST', '/configs/create', { body })
        .then(() => 'acknowledged' as const, outcomeOf);
      this.writes.push({ name, outcome, tookMs: performance.now() - startedAt });
    }
  }
}

/** A status of 4xx is a refusal; without an answer, and with 503, it may have been done. */
function outcomeOf(error: unknown): Write['outcome'] {
  const { detail } = error as { readonly detail?: { readonly status?: number } };
  const status = detail?.status ?? 500;
  return status >= 400 && status < 500 ? 'refused' : 'unknown';
}
