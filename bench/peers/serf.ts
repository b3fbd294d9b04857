import type { ChildProcess } from 'node:child_process';
import { once } from 'node:events';
import { createInterface } from 'node:readline';
import { eventually } from '../../test/support/lab/cluster.ts';
import type { Lab, LabHost } from '../../test/support/lab/lab.ts';

/** Name of serf in the `peer` field of a result row. */
export const SERF = 'serf';

/** Event in the log of a serf agent. */
export interface SerfEvent {
  /** Time at which the benchmark read the log line, in milliseconds since the epoch. */
  readonly atMs: number;
  /**
   * Event type: `user-event`, or a member event such as `EventMemberFailed` or `EventMemberJoin`.
   */
  readonly kind: string;
  /** Name of the member or of the user event. */
  readonly subject: string;
}

const MEMBER_EVENT = /serf: (EventMember\w+): (\S+) /;
const USER_EVENT = /Received event: (user-event): (\S+)/;

/**
 * Debian's serf agent on a lab host, with default settings: the `lan` profile and no encryption.
 */
export class SerfHost {
  readonly host: LabHost;
  readonly #lab: Lab;
  #child: ChildProcess | undefined;
  /** Events that the agent has logged, across restarts. BOUNDED by the length of the benchmark. */
  readonly events: SerfEvent[] = [];

  constructor(lab: Lab, host: LabHost) {
    this.#lab = lab;
    this.host = host;
  }

  /**
   * Starts the serf agent and waits until it runs.
   *
   * @param seed - Host to join. The agent retries until that host responds.
   */
  async start(seed: LabHost): Promise<void> {
    const { name, address } = this.host;
    const join = seed === this.host ? [] : [`-retry-join=${seed.address}`, '-retry-interval=1s'];
    const command = ['serf', 'agent', `-node=${name}`, `-bind=${address}`, ...join];
    const child = this.#lab.spawn(this.host, command);
    this.#child = child;
    const running = Promise.withResolvers<void>();
    child.once('error', running.reject);
    child.once('exit', () => running.reject(new Error(`serf ${name} exited`)));
    for (const input of [child.stdout, child.stderr]) {
      if (input === null) continue;
      createInterface({ input }).on('line', (line) => {
        if (line.includes('Serf agent running')) running.resolve();
        const [, kind, subject] = MEMBER_EVENT.exec(line) ?? USER_EVENT.exec(line) ?? [];
        if (kind !== undefined && subject !== undefined) {
          this.events.push({ atMs: Date.now(), kind, subject });
        }
      });
    }
    await running.promise;
  }

  /** Kills the serf agent with SIGKILL, so that it cannot announce a leave. */
  async kill(): Promise<void> {
    const child = this.#child;
    if (child === undefined || child.exitCode !== null || child.signalCode !== null) return;
    const ended = once(child, 'exit');
    child.kill('SIGKILL');
    await ended;
  }

  /** Runs a serf CLI command against this agent, and returns the output. */
  async command(...args: readonly string[]): Promise<string> {
    return (await this.#lab.exec(this.host, ['serf', ...args])).stdout;
  }

  /** Returns the names of the members that this agent considers alive. */
  async alive(): Promise<readonly string[]> {
    const { members } = JSON.parse(await this.command('members', '-format=json')) as {
      readonly members: readonly { readonly name: string; readonly status: string }[];
    };
    return members.flatMap(({ name, status }) => (status === 'alive' ? [name] : []));
  }

  /**
   * Returns the time of the first matching event since `sinceMs`, or undefined if there is none.
   */
  firstMs(kind: string, subject: string, sinceMs: number): number | undefined {
    return this.events.find(
      (event) => event.kind === kind && event.subject === subject && event.atMs >= sinceMs,
    )?.atMs;
  }
}

/** Starts a serf agent on each host, and waits until every agent lists all members as alive. */
export async function startSerf(lab: Lab, hosts: readonly LabHost[]): Promise<readonly SerfHost[]> {
  const agents = hosts.map((host) => new SerfHost(lab, host));
  const [seed] = hosts;
  if (seed === undefined) throw new RangeError('Cannot start serf on no hosts');
  await Promise.all(agents.map((agent) => agent.start(seed)));
  await untilWhole(agents);
  return agents;
}

/** Waits until every serf agent lists all members as alive. */
export async function untilWhole(agents: readonly SerfHost[], timeoutMs = 60_000): Promise<void> {
  await eventually(
    'every serf agent lists all members as alive',
    async () => {
      const alive = await Promise.all(agents.map((agent) => agent.alive()));
      return alive.every((names) => names.length === agents.length) || undefined;
    },
    timeoutMs,
  );
}
