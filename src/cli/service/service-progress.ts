import { accessLabelsOf } from '../../core/options/access-labels.ts';
import { countOf } from '../../core/phrases.ts';
import type { AgentClient } from '../common/agent-client.ts';
import { mapInBatches } from '../common/batches.ts';
import { describeFailure, refused } from '../common/cli-error.ts';
import { interruptible, type Terminal } from '../common/terminal.ts';
import type { WaitFlags } from '../common/wait-flags.ts';
import { ConvergenceWatch, type WatchTarget } from './convergence-watch.ts';
import { waitForPorts } from './port-progress.ts';
import { ProgressDisplay } from './progress-display.ts';
import { waitForRules } from './rule-progress.ts';

const POLL_MS = 250;
const NS_PER_MS = 1e6;

export interface WaitTarget extends WatchTarget {
  /** Part of the wait to which the target is limited. */
  readonly only?: 'tasks' | 'rules';
  readonly isNetwork?: true;
}

/**
 * Watches services together, until each has failed or runs its spec steadily, and shows the
 * progress. Then waits for the published ports and the traffic rules, and prints the results.
 * Returns at once with `--detach`. Ctrl-C stops waiting and leaves the services running.
 *
 * @throws {CliError} if a service has failed or was rolled back, or a node lacks a rule
 */
export async function waitForServices(
  client: AgentClient,
  terminal: Terminal,
  targets: readonly WaitTarget[],
  flags: WaitFlags,
): Promise<void> {
  if (flags.detach === true) return;
  await interruptible(terminal, (interrupt) =>
    new ServiceWait(client, terminal, targets, flags, interrupt).run(),
  );
}

/** Wait of one command. All services of the command share its `--wait-timeout`. */
class ServiceWait {
  readonly #client: AgentClient;
  readonly #terminal: Terminal;
  readonly #targets: readonly WaitTarget[];
  readonly #flags: WaitFlags;
  readonly #interrupt: AbortSignal;
  /** True if the output names each service, and ends with a list of the results. */
  readonly #isList: boolean;
  readonly #display: ProgressDisplay;
  readonly #watches: readonly ConvergenceWatch[];
  #sleep: Promise<void> | undefined;
  #lastPauseAtMs: number;
  #elapsedMs = 0;

  constructor(
    client: AgentClient,
    terminal: Terminal,
    targets: readonly WaitTarget[],
    flags: WaitFlags,
    interrupt: AbortSignal,
  ) {
    this.#client = client;
    this.#terminal = terminal;
    this.#targets = targets;
    this.#flags = flags;
    this.#interrupt = interrupt;
    this.#isList = targets.some(({ name }) => name !== undefined);
    this.#display = new ProgressDisplay(terminal, flags.quiet === true, this.#isList);
    const byId = new Map(targets.map((target) => [target.id, target]));
    this.#watches = [...byId.values()]
      .filter(({ only }) => only !== 'rules')
      .map((target) => new ConvergenceWatch(client, terminal, target, flags));
    this.#lastPauseAtMs = terminal.epochMs();
  }

  async run(): Promise<void> {
    await this.#watchTasks();
    this.#display.end();
    await mapInBatches(this.#watches, (watch) => this.#awaitPorts(watch));
    const failures = this.#watches.flatMap(({ name, failure }) => (failure ? [name] : []));
    try {
      if (failures.length === 0) await this.#confirmRules();
    } finally {
      this.#printResults();
    }
    if (failures.length === 0) return;
    const share = `${failures.length} of ${countOf(this.#watches.length, 'service')}`;
    const report = this.#watches[0]?.failure?.report ?? '';
    throw refused(this.#isList ? `${share} failed: ${failures.join(', ')}` : report);
  }

  async #watchTasks(): Promise<void> {
    const watches = this.#watches;
    let startingAtMs = 0;
    do {
      const moment = {
        elapsedMs: this.#elapsedMs,
        calmMs: this.#elapsedMs - startingAtMs,
        hasFailure: watches.some(({ failure }) => failure !== undefined),
      };
      const { open = [], settled = [] } = Object.groupBy(watches, ({ isOpen }) =>
        isOpen ? 'open' : 'settled',
      );
      await mapInBatches(open, (watch) => watch.poll(moment));
      // A service may have crashed since its own verification, while the others were starting.
      if (!open.some(({ isOpen }) => isOpen)) {
        await mapInBatches(settled, (watch) => watch.poll(moment));
      }
      this.#display.show(watches.flatMap(({ view }) => view ?? []));
      if (watches.some(({ isStarting }) => isStarting)) startingAtMs = this.#elapsedMs;
    } while (watches.some(({ isOpen }) => isOpen) && (await this.#pause(POLL_MS)));
  }

  async #awaitPorts({ service, name, isOpen, failure }: ConvergenceWatch): Promise<void> {
    if (service === undefined || isOpen || failure !== undefined) return;
    const late = await waitForPorts(this.#client, service, (ms) => this.#pause(ms));
    for (const text of late) this.#display.note(this.#isList ? `${name}: ${text}` : text);
  }

  /** Waits until the nodes have confirmed the rules of the services and networks. */
  async #confirmRules(): Promise<void> {
    const targets = this.#targets.filter(({ only }) => only !== 'tasks');
    if (targets.length === 0) return;
    const { waitTimeout: ns } = this.#flags;
    const limitMs = ns === 0 ? Number.POSITIVE_INFINITY : ns && ns / NS_PER_MS;
    const hasRules = this.#watches.some(({ service }) =>
      Object.values(accessLabelsOf(service?.Spec?.Labels)).some(Boolean),
    );
    await waitForRules(this.#client, this.#terminal, {
      objects: targets.map(({ id }) => id),
      hasLimits: hasRules || targets.some(({ isNetwork }) => isNetwork),
      timeoutMs: limitMs && limitMs - this.#elapsedMs,
      pause: (ms) => this.#pause(ms),
    });
  }

  /** Prints the details first, so that the last lines have one result for each changed service. */
  #printResults(): void {
    const display = this.#display;
    for (const { name, isOpen, failure, result } of this.#watches) {
      if (isOpen) {
        display.note(
          `Operation continuing in background.\nUse \`weft service ps ${name}\` to check progress.`,
        );
      } else if (failure === undefined) {
        if (!this.#isList && result === 'converged') display.note('verify: Service converged');
      } else if (this.#isList) {
        this.#terminal.writeError(describeFailure(refused(failure.report), undefined));
      }
    }
    if (!this.#isList) return;
    const unchanged = this.#watches.filter(({ result }) => result === 'is unchanged');
    if (unchanged.length > 0) {
      display.note(`verify: ${countOf(unchanged.length, 'service')} unchanged and converged`);
    }
    for (const { name, result } of this.#watches) {
      if (result !== 'is unchanged') display.note(`verify: Service ${name} ${result}`);
    }
  }

  /** Sleeps for `ms`, or joins a running sleep. Returns false if the user has interrupted the wait. */
  async #pause(ms: number): Promise<boolean> {
    this.#sleep ??= this.#terminal.sleep(ms, this.#interrupt).then(() => {
      const nowMs = this.#terminal.epochMs();
      // The wall clock also counts the time of the requests, but may be set back.
      this.#elapsedMs += Math.max(ms, nowMs - this.#lastPauseAtMs);
      this.#lastPauseAtMs = nowMs;
      this.#sleep = undefined;
    });
    await this.#sleep;
    return !this.#interrupt.aborted;
  }
}
