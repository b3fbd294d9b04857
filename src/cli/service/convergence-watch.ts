import { isJob } from '../../protocol/docker/service-spec.ts';
import type { AgentClient } from '../common/agent-client.ts';
import { isExpected } from '../common/cli-error.ts';
import type { Service, Task } from '../common/docker-types.ts';
import { isEarlierScript } from '../common/release-0.2.0-scripts.ts';
import { isSameSpec } from '../common/same-spec.ts';
import {
  assessCanary,
  bypassNote,
  canaryNextSteps,
  hasCanary,
  undecidedReason,
} from './canary-progress.ts';
import { assessConvergence, type Convergence, isRollingBack } from './convergence.ts';
import type { ServiceView } from './progress-display.ts';
import { StallDetector } from './stall-detector.ts';
import { TaskVerifier } from './task-verifier.ts';
import type { WaitDeps } from './wait-clock.ts';
import {
  type Failure,
  lacksEngine,
  notConverged,
  pausedFailure,
  reportFailure,
  updateFailure,
} from './wait-failures.ts';

/** Number of polls in a row (about a second) that must find a service converged. */
const STABLE_POLLS = 4;
/** Maximum number of polls (2 s) to wait for the replacement of a failed task. */
const LOST_POLLS = 8;
/** Time for which tasks may fail after the command's other services, such as a database, started. */
const PATIENCE_MS = 15_000;

export interface WatchTarget {
  readonly id: string;
  /** Name of the service, if the command lists the results of its services. */
  readonly name?: string;
  /** Action of the command on the service, unless it has sent a new spec. */
  readonly action?: 'keep' | 'rollback';
}

/** State of the whole wait at a poll. */
export interface Moment {
  /** Time since a service of the command was last starting. */
  readonly calmMs: number;
  /** True if a service of the command has failed. */
  readonly hasFailure: boolean;
}

interface Reading {
  readonly service: Service;
  readonly tasks: readonly Task[];
  readonly progress: Convergence;
}

/** Judge of one service during a wait. A failure is final, but a success is not. */
export class ConvergenceWatch {
  /** Service at the last poll. */
  service: Service | undefined;
  view: ServiceView | undefined;
  /** Failure with its whole report, for standard error. */
  failure: (Failure & { readonly report: string }) | undefined;
  readonly #deps: WaitDeps;
  readonly #target: WatchTarget;
  readonly #awaitsDecision: boolean;
  readonly #verifier: TaskVerifier;
  readonly #stalls = new StallDetector();
  #isVerified = false;
  #hasNewTasks = false;
  #mayRollBack: boolean | undefined;
  /** Cause of a rollback that the command did not ask for. */
  #rollback: Failure | undefined;
  /** Service at the first poll that found a canary. */
  #canary: Service | undefined;
  /** Next steps, once the canary has passed the verification. */
  #advice: string | undefined;
  #stablePolls = 0;
  #lostPolls = 0;
  #polledAtMs = 0;

  /** @param awaitsDecision - True to wait until a canary is continued or rolled back. */
  constructor(deps: WaitDeps, target: WatchTarget, awaitsDecision: boolean) {
    this.#deps = deps;
    this.#target = target;
    this.#awaitsDecision = awaitsDecision;
    this.#verifier = new TaskVerifier(deps.terminal, this.#stalls, target.action !== 'keep');
  }

  get name(): string {
    return this.#target.name ?? this.service?.Spec?.Name ?? this.#target.id;
  }

  get isOpen(): boolean {
    return this.failure === undefined && !this.#isVerified;
  }

  /** True if the tasks run steadily, even if only after a rollback. */
  get isVerified(): boolean {
    return this.#isVerified;
  }

  /** True if a task has started just before or during the wait. */
  get hasNewTasks(): boolean {
    return this.#hasNewTasks;
  }

  /** Withdraws a success, because an old task has not stopped. */
  reopen(): void {
    this.#isVerified = false;
  }

  /** True while tasks are on their way, and none of them has failed or found no node. */
  get isStarting(): boolean {
    const progress = this.view?.progress;
    if (!this.isOpen || progress === undefined || progress.isConverged) return false;
    return !isBlocked(progress) && progress.slots.every((one) => one.isDone || !one.lastEnded);
  }

  /** Cause of a finished rollback that the command did not ask for. */
  get revertedBy(): Failure | undefined {
    return this.#isVerified ? this.#rollback : undefined;
  }

  /** Last line for a service that runs one spec steadily. It does not name the service. */
  get verdict(): string | undefined {
    if (this.revertedBy) return 'verify: Service rolled back to its previous spec';
    if (this.failure || this.isOpen || hasCanary(this.service)) return undefined;
    return 'verify: Service converged';
  }

  /** End of a sentence that begins with the service's name. */
  get result(): string {
    if (this.failure !== undefined) return `${this.failure.outcome}: ${this.failure.reason}`;
    if (this.isOpen) return 'has not converged yet';
    if (hasCanary(this.service)) return 'runs a canary, which awaits its decision';
    return this.isUnchanged ? 'is unchanged' : 'converged';
  }

  /** True for a service that has converged, and that the command has not changed. */
  get isUnchanged(): boolean {
    if (this.failure !== undefined || this.isOpen || hasCanary(this.service)) return false;
    return this.#target.action === 'keep' && !this.#canary;
  }

  /** @throws {HttpError} if the agent stays unreachable */
  async poll(moment: Moment): Promise<void> {
    if (this.failure !== undefined) return;
    const { client, clock } = this.#deps;
    try {
      const reading = await clock.patiently(() => readService(client, this.#target.id));
      const failure = this.#judge(reading, moment);
      if (failure === undefined) return;
      const isListed = this.#target.name !== undefined;
      const report = await reportFailure(client, this.name, failure, isListed);
      this.failure = { ...failure, report };
    } catch (error) {
      if (!isExpected(error)) throw error;
      if (clock.isInterrupted) return;
      if (error.detail.code === 'UNREACHABLE') throw error;
      this.#isVerified = false;
      this.failure = { outcome: 'cannot be watched', reason: error.message, report: error.message };
    }
  }

  #judge({ service, tasks, progress }: Reading, moment: Moment): Failure | undefined {
    const { elapsedMs, isLate } = this.#deps.clock;
    const { action } = this.#target;
    this.service = service;
    // An update deletes the status of an earlier rollback, so only a kept service can show one.
    this.#mayRollBack ??= action === 'rollback' || (action === 'keep' && isRollingBack(service));
    if (isRollingBack(service) && !this.#mayRollBack) {
      this.#rollback ??= updateFailure('was rolled back', service, tasks);
    }
    // A service that has waited for the others since its verification has not stalled.
    const passedMs = this.#isVerified ? 0 : elapsedMs - this.#polledAtMs;
    const isStalled = this.#stalls.record(service.Spec ?? {}, progress, passedMs);
    this.#polledAtMs = elapsedMs;
    const verifyMs = this.#verifier.remainingMs(service, progress, elapsedMs);
    this.#hasNewTasks ||= verifyMs > 0;
    this.#stablePolls = progress.isConverged ? this.#stablePolls + 1 : 0;
    // A short --wait-timeout shortens the verification, unless a task has failed.
    const isCut = isLate && progress.isConverged && !this.#stalls.hasExits;
    const isSteady = this.#stablePolls >= STABLE_POLLS && (verifyMs === 0 || isCut);
    if (hasCanary(service)) this.#canary ??= service;
    if (hasCanary(service) && isSteady) this.#advice ??= canaryNextSteps(service);
    const isUndecided = this.#awaitsDecision && hasCanary(service);
    this.#isVerified = isSteady && !isUndecided;
    this.view = { name: this.name, progress, verifyMs, ...this.#newsOf(service) };

    if (this.revertedBy && isEarlierScript(this.#deps.terminal)) return undefined;
    if (this.#isVerified) return this.#rollback ?? this.#replacedCanary(service);
    const limit = this.#limit(isStalled && !(isUndecided && this.#advice));
    if (isSteady && isLate) return notConverged({ reason: undecidedReason(service) }, limit);
    const isVerifying = progress.isConverged && (isCut || !isLate);
    const failure =
      pausedFailure(service, tasks, progress) ??
      this.#taskFailure(service, progress, moment, isVerifying ? undefined : limit);
    if (failure === undefined || this.#rollback === undefined) return failure;
    const reason = `${this.#rollback.reason}; then the rollback failed: ${failure.reason}`;
    return { ...failure, ...this.#rollback, reason };
  }

  /** Omits what a kept service's status says about a rollback or canary before the command. */
  #newsOf(service: Service): Pick<ServiceView, 'rollback' | 'notes'> {
    const { State, Message, WaitsFor } = service.UpdateStatus ?? {};
    const isPast = this.#target.action === 'keep' && State === 'rollback_completed';
    const isShown = isRollingBack(service) && !(isPast && this.#mayRollBack);
    return {
      rollback: isShown ? Message || 'update rolled back' : undefined,
      notes: [
        this.#advice ?? [],
        this.#canary ? bypassNote(service) : [],
        WaitsFor ? `The update waits for node ${WaitsFor}` : [],
      ].flat(),
    };
  }

  /** Names the time limit that the wait has reached. Returns undefined if the wait may continue. */
  #limit(isStalled: boolean): string | undefined {
    const { limitMs, isLate } = this.#deps.clock;
    if (limitMs !== undefined) return isLate ? `after ${limitMs / 1_000}s` : undefined;
    return isStalled ? 'for lack of progress (see --wait-timeout)' : undefined;
  }

  #taskFailure(
    { Spec: spec = {}, UpdateStatus: update }: Service,
    progress: Convergence,
    { calmMs, hasFailure }: Moment,
    limit: string | undefined,
  ): Failure | undefined {
    const lost = progress.slots.find((slot) => slot.isLost);
    this.#lostPolls = lost === undefined ? 0 : this.#lostPolls + 1;
    if (lost !== undefined && this.#lostPolls >= LOST_POLLS) {
      const reason = `${lost.state}: ${lost.error || 'no reason given'}`;
      const failure = notConverged({
        reason: `task ${spec.Name}.${lost.name} ${reason}`,
        task: lost.task,
      });
      if (!isJob(spec)) return failure;
      const rerun = `An unchanged job runs again only with 'weft service update --force ${spec.Name}'`;
      return { ...failure, advice: [rerun] };
    }
    const stall = this.#stalls.explain(spec, progress);
    const obstacle = update?.WaitsFor ? `; the update waits for node ${update.WaitsFor}` : '';
    if (limit !== undefined)
      return notConverged({ ...stall, reason: stall.reason + obstacle }, limit);
    if (calmMs < PATIENCE_MS || this.#deps.clock.limitMs === Infinity) return undefined;
    if (isEarlierScript(this.#deps.terminal)) return undefined;
    if (this.#stalls.isRepeating) return notConverged(stall, 'after repeated failures');
    if (lacksEngine(stall.current)) return notConverged(stall, 'for an engine');
    // A node may still return, but the command has failed in any case.
    if (!hasFailure || !isBlocked(progress)) return undefined;
    return notConverged(stall, 'because another service has failed');
  }

  /** Detects that another update, such as one back to the old spec, has ended the canary. */
  #replacedCanary({ Spec }: Service): Failure | undefined {
    const tried = (this.#canary?.Spec ?? Spec)?.TaskTemplate;
    if (isSameSpec(tried, Spec?.TaskTemplate)) return undefined;
    return { outcome: 'was changed meanwhile', reason: 'another update has replaced its canary' };
  }
}

async function readService(client: AgentClient, id: string): Promise<Reading> {
  const [service, tasks] = await Promise.all([client.service(id), client.tasks({ service: [id] })]);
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

/** Checks whether a task waits for a node, or a global service has no node. */
function isBlocked({ slots, desired, isConverged }: Convergence): boolean {
  if (desired === 0) return !isConverged;
  return slots.some(({ state, error }) => state === 'pending' && error !== '');
}
