import { accessLabelsOf } from '../../core/options/access-labels.ts';
import type { AgentClient } from '../common/agent-client.ts';
import { refused } from '../common/cli-error.ts';
import { forEachTarget } from '../common/command.ts';
import type { Service, Task } from '../common/docker-types.ts';
import { interruptible, type Terminal } from '../common/terminal.ts';
import type { WaitFlags } from '../common/wait-flags.ts';
import { assessCanary, canaryNextSteps, refuseFailedCanary } from './canary-progress.ts';
import { assessConvergence, type Convergence, latestFailure } from './convergence.ts';
import { waitForPorts } from './port-progress.ts';
import { ProgressDisplay } from './progress-display.ts';
import { waitForRules } from './rule-progress.ts';
import { STALL_TIMEOUT_MS, StallDetector } from './stall-detector.ts';

const POLL_MS = 250;
/** Number of polls in a row (about a second) that must find a service converged. */
const STABLE_POLLS = 4;
/** Maximum number of polls (2 s) to wait for the replacement of a failed task. */
const LOST_POLLS = 8;
/** Default period in which a task's failure fails an update (swarmkit `api/defaults/service.go`). */
const MONITOR_MS = 5_000;
/**
 * Timeout for a service to show progress after an earlier service of the same command has stalled.
 * The later service has had the same time to converge.
 */
const AFTER_STALL_MS = 30_000;
const NS_PER_MS = 1e6;

/** Scheduling error of a container task if no node has an engine. */
const NO_ENGINE = /no suitable node \(runtime "docker" not available on \d+ nodes?\)/;

export interface WaitTarget {
  readonly id: string;
  /** Heading of the service's progress output. */
  readonly name?: string;
  /** Part of the wait to which the target is limited. */
  readonly only?: 'tasks' | 'rules';
  readonly isNetwork?: true;
}

/**
 * Waits until the tasks of each service match its spec and its published ports accept connections,
 * and shows the progress. Then waits until the nodes have confirmed the services' traffic rules.
 * Returns at once with `--detach`. Ctrl-C stops waiting and leaves the services running.
 *
 * @throws {CliError} after the last service, if a service has not converged or a node lacks a rule
 */
export async function waitForServices(
  client: AgentClient,
  terminal: Terminal,
  targets: readonly WaitTarget[],
  flags: WaitFlags,
): Promise<void> {
  if (flags.detach === true) return;
  await interruptible(terminal, async (interrupt) => {
    const wait = new ServiceWait(client, terminal, flags, interrupt);
    const names = new Map(
      targets.filter(({ only }) => only !== 'rules').map(({ id, name }) => [id, name]),
    );
    await forEachTarget([...names.keys()], (id) => wait.run(id, names.get(id)));
    await wait.confirm(targets.filter(({ only }) => only !== 'tasks'));
  });
}

/** Waits for one service, as {@link waitForServices} does. */
export function waitForService(
  client: AgentClient,
  terminal: Terminal,
  id: string,
  flags: WaitFlags,
): Promise<void> {
  return waitForServices(client, terminal, [{ id }], flags);
}

interface Poll {
  readonly service: Service;
  readonly tasks: readonly Task[];
  readonly progress: Convergence;
}

/** Wait of one command. All services of the command share its `--wait-timeout`. */
class ServiceWait {
  readonly #client: AgentClient;
  readonly #terminal: Terminal;
  readonly #flags: WaitFlags;
  readonly #interrupt: AbortSignal;
  readonly #startMs: number;
  #lastPauseAtMs: number;
  #elapsedMs = 0;
  #hasStalled = false;
  #hasLimits = false;

  constructor(client: AgentClient, terminal: Terminal, flags: WaitFlags, interrupt: AbortSignal) {
    this.#client = client;
    this.#terminal = terminal;
    this.#flags = flags;
    this.#interrupt = interrupt;
    this.#startMs = terminal.epochMs();
    this.#lastPauseAtMs = this.#startMs;
  }

  async run(id: string, heading: string | undefined): Promise<void> {
    if (this.#interrupt.aborted) return;
    const display = new ProgressDisplay(this.#terminal, this.#flags.quiet === true);
    if (heading !== undefined) display.note(`${heading}:`);
    const last = await this.#converge(id, display);
    if (last === undefined) {
      display.note(
        `Operation continuing in background.\nUse \`weft service ps ${id}\` to check progress.`,
      );
      return;
    }
    const { service, tasks } = last;
    this.#hasLimits ||= Object.values(accessLabelsOf(service.Spec?.Labels)).some(Boolean);
    const pause = (ms: number) => this.#pause(ms);
    for (const late of await waitForPorts(this.#client, service, pause)) display.note(late);
    if (!this.#wasRolledBack(service)) {
      display.note(hasCanary(service) ? canaryNextSteps(service) : 'verify: Service converged');
      return;
    }
    const failure = latestFailure(tasks);
    display.note('verify: Service rolled back to its previous spec');
    this.#terminal.writeError(
      `Warning: the update of service ${service.Spec?.Name} failed and was rolled back${failure ? `: ${failure}` : ''}\n`,
    );
  }

  /** Waits until the nodes have confirmed the rules of some services or networks. */
  async confirm(targets: readonly WaitTarget[]): Promise<void> {
    if (targets.length === 0) return;
    const { waitTimeout: ns } = this.#flags;
    const limitMs = ns === 0 ? Number.POSITIVE_INFINITY : ns && ns / NS_PER_MS;
    await waitForRules(this.#client, this.#terminal, {
      objects: targets.map(({ id }) => id),
      hasLimits: this.#hasLimits || targets.some(({ isNetwork }) => isNetwork),
      timeoutMs: limitMs && limitMs - this.#elapsedMs,
      pause: (ms) => this.#pause(ms),
    });
  }

  /** Polls a service until it has converged. Returns the last poll, or undefined after Ctrl-C. */
  async #converge(id: string, display: ProgressDisplay): Promise<Poll | undefined> {
    const stalls = new StallDetector(this.#hasStalled ? STALL_TIMEOUT_MS - AFTER_STALL_MS : 0);
    let stablePolls = 0;
    let lostPolls = 0;
    let passedMs = 0;
    for (;;) {
      const poll = await this.#poll(id);
      const { service, progress } = poll;
      const { Spec: spec = {} } = service;
      display.noteRollback(service);
      display.show(progress);
      if (hasCanary(service)) refuseFailedCanary(service, progress);
      else refuseIfPaused(poll);
      const lost = progress.slots.find((slot) => slot.isLost);
      lostPolls = lost === undefined ? 0 : lostPolls + 1;
      if (lost !== undefined && lostPolls >= LOST_POLLS) {
        const reason = `${lost.state}: ${lost.error || 'no reason given'}`;
        throw notConverged(id, `task ${spec.Name}.${lost.name} ${reason}`);
      }
      const timeout = this.#timeout(stalls.record(spec, progress, passedMs));
      if (timeout !== undefined && !progress.isConverged) {
        this.#hasStalled = true;
        throw notConverged(id, stalls.explain(spec, progress), timeout);
      }
      stablePolls = progress.isConverged ? stablePolls + 1 : 0;
      const isMonitored = timeout === undefined && stablePolls * POLL_MS <= monitorMsOf(service);
      if (stablePolls >= STABLE_POLLS && !isMonitored) return poll;
      const beforeMs = this.#elapsedMs;
      if (!(await this.#pause(POLL_MS))) return undefined;
      passedMs = this.#elapsedMs - beforeMs;
    }
  }

  async #poll(id: string): Promise<Poll> {
    const client = this.#client;
    const [service, tasks] = await Promise.all([
      client.service(id),
      client.tasks({ service: [id] }),
    ]);
    // Only the manager knows every reason to replace a task, such as a changed host-mode port.
    const upToDate =
      service.UpdateStatus === undefined
        ? undefined
        : await client.tasks({ service: [id], '_up-to-date': ['true'] });
    const progress = hasCanary(service)
      ? assessCanary(service, tasks, upToDate ?? [])
      : assessConvergence(service, tasks, upToDate);
    return { service, tasks, progress };
  }

  /** Sleeps for `ms`. Returns false if the user has interrupted the wait. */
  async #pause(ms: number): Promise<boolean> {
    await this.#terminal.sleep(ms, this.#interrupt);
    const nowMs = this.#terminal.epochMs();
    // The wall clock also counts the time of the requests, but may be set back.
    this.#elapsedMs += Math.max(ms, nowMs - this.#lastPauseAtMs);
    this.#lastPauseAtMs = nowMs;
    return !this.#interrupt.aborted;
  }

  /** Names the time limit that the wait has reached. Returns undefined if the wait may continue. */
  #timeout(isStalled: boolean): string | undefined {
    const { waitTimeout: ns } = this.#flags;
    if (ns === undefined) {
      return isStalled ? 'for lack of progress (see --wait-timeout)' : undefined;
    }
    return ns > 0 && this.#elapsedMs >= ns / NS_PER_MS ? `after ${ns / 1e9}s` : undefined;
  }

  /**
   * Checks whether the manager rolled back a failed update, and had not finished before the wait
   * began. Unlike a requested rollback, such a rollback leaves no previous spec.
   */
  #wasRolledBack({ UpdateStatus, PreviousSpec }: Service): boolean {
    const { State = '', CompletedAt = '' } = UpdateStatus ?? {};
    const isOld = Date.parse(CompletedAt) < this.#startMs;
    return State.startsWith('rollback_') && PreviousSpec === undefined && !isOld;
  }
}

function hasCanary({ UpdateStatus }: Service): boolean {
  return UpdateStatus?.Canary !== undefined;
}

/** Returns the period in which a task's failure can still pause or roll back a running update. */
function monitorMsOf({ UpdateStatus, Spec }: Service): number {
  const State = UpdateStatus?.Canary === undefined ? UpdateStatus?.State : 'updating';
  if (State !== 'updating' && State !== 'rollback_started') return 0;
  const policy = State === 'updating' ? Spec?.UpdateConfig : Spec?.RollbackConfig;
  return (policy?.Monitor ?? 0) / NS_PER_MS || MONITOR_MS;
}

function notConverged(id: string, reason: string, timeout?: string): Error {
  const lines = [`Service did not converge: ${reason}`];
  if (NO_ENGINE.test(reason)) {
    lines.push("No node has Docker; 'weft service create --runtime process' needs none");
  }
  if (timeout !== undefined) lines.push(`Stopped waiting ${timeout}; the cluster keeps trying`);
  lines.push(`See 'weft service ps --no-trunc ${id}' and 'weft service logs ${id}'`);
  return refused(lines.join('\n'));
}

/** Throws a `CliError` if an update or rollback is paused (docker/cli `progress.go`). */
function refuseIfPaused({ service, tasks }: Poll): void {
  const { State: state, Message: message = '' } = service.UpdateStatus ?? {};
  if (state !== 'paused' && state !== 'rollback_paused') return;
  const failure = latestFailure(tasks);
  throw refused(
    `Service ${state === 'paused' ? 'update' : 'rollback'} paused: ${message}${failure ? `: ${failure}` : ''}`,
  );
}
