import { type AgentClient, isUnavailable } from '../common/agent-client.ts';
import { type ExpectedError, isExpected } from '../common/cli-error.ts';
import type { Service } from '../common/docker-types.ts';
import { isSameSpec } from '../common/same-spec.ts';
import type { Terminal } from '../common/terminal.ts';
import type { WaitFlags } from '../common/wait-flags.ts';
import { assessCanary, canaryNextSteps, hasCanary, undecidedReason } from './canary-progress.ts';
import { assessConvergence, type Convergence, isRollingBack } from './convergence.ts';
import type { ServiceView } from './progress-display.ts';
import { StallDetector } from './stall-detector.ts';
import { TaskVerifier } from './task-verifier.ts';
import {
  type Failure,
  NO_ENGINE,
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
/** Time for which the agent or the leader may be away, as during a restart or an election. */
const ABSENCE_MS = 60_000;
const NS_PER_MS = 1e6;

export interface WatchTarget {
  readonly id: string;
  /** Name of the service, if the command lists the results of its services. */
  readonly name?: string;
  /** Action of the command on the service, unless it has sent a new spec. */
  readonly action?: 'keep' | 'rollback';
}

/** State of the whole wait at a poll. */
export interface Moment {
  readonly elapsedMs: number;
  /** Time since a service of the command was last starting. */
  readonly calmMs: number;
  /** True if a service of the command has failed. */
  readonly hasFailure: boolean;
}

/** Judge of one service during a wait. A failure is final, but a success is not. */
export class ConvergenceWatch {
  /** Service at the last poll. */
  service: Service | undefined;
  view: ServiceView | undefined;
  /** Failure with its whole report, for standard error. */
  failure: (Failure & { readonly report: string }) | undefined;
  readonly #client: AgentClient;
  readonly #target: WatchTarget;
  readonly #flags: WaitFlags;
  readonly #verifier: TaskVerifier;
  readonly #stalls = new StallDetector();
  #isVerified = false;
  #mayRollBack: boolean;
  /** Cause of a rollback that the command did not ask for. */
  #rollback: Failure | undefined;
  /** Service at the first poll that found a canary. */
  #canary: Service | undefined;
  /** Next steps, once the canary has passed the verification. */
  #advice: string | undefined;
  #stablePolls = 0;
  #lostPolls = 0;
  #polledAtMs = 0;

  constructor(client: AgentClient, terminal: Terminal, target: WatchTarget, flags: WaitFlags) {
    this.#client = client;
    this.#target = target;
    this.#flags = flags;
    this.#verifier = new TaskVerifier(terminal, target.action !== 'keep');
    this.#mayRollBack = target.action === 'rollback';
  }

  get name(): string {
    return this.#target.name ?? this.service?.Spec?.Name ?? this.#target.id;
  }

  get isOpen(): boolean {
    return this.failure === undefined && !this.#isVerified;
  }

  /** True while tasks are on their way, and none of them has failed or found no node. */
  get isStarting(): boolean {
    const progress = this.view?.progress;
    if (!this.isOpen || progress === undefined || progress.isConverged) return false;
    return !isBlocked(progress) && progress.slots.every((one) => one.isDone || !one.lastEnded);
  }

  /** End of a sentence that begins with the service's name. */
  get result(): string {
    if (this.failure !== undefined) return `${this.failure.outcome}: ${this.failure.reason}`;
    if (this.isOpen) return 'has not converged yet';
    if (hasCanary(this.service)) return 'runs a canary, which awaits its decision';
    return this.#target.action === 'keep' && !this.#canary ? 'is unchanged' : 'converged';
  }

  /** @throws {HttpError} if the agent stays unreachable */
  async poll(moment: Moment): Promise<void> {
    if (this.failure !== undefined) return;
    try {
      const failure = await this.#judge(moment);
      if (failure === undefined) return;
      const isListed = this.#target.name !== undefined;
      const report = await reportFailure(this.#client, this.name, failure, isListed);
      this.failure = { ...failure, report };
    } catch (error) {
      if (!isExpected(error)) throw error;
      const isPatient = moment.elapsedMs - this.#polledAtMs < ABSENCE_MS && !this.#isLate(moment);
      if (isPatient && isTransient(error)) return;
      if (error.detail.code === 'UNREACHABLE') throw error;
      this.failure = { outcome: 'cannot be watched', reason: error.message, report: error.message };
    }
  }

  async #judge(moment: Moment): Promise<Failure | undefined> {
    const { service, tasks, progress } = await readService(this.#client, this.#target.id);
    // An update deletes the status of an earlier rollback, so only a kept service can show one.
    if (this.service === undefined && this.#target.action === 'keep') {
      this.#mayRollBack = isRollingBack(service);
    }
    this.service = service;
    if (isRollingBack(service) && !this.#mayRollBack) {
      this.#rollback ??= updateFailure('was rolled back', service, tasks);
    }
    const { elapsedMs } = moment;
    const isStalled = this.#stalls.record(
      service.Spec ?? {},
      progress,
      elapsedMs - this.#polledAtMs,
    );
    this.#polledAtMs = elapsedMs;
    const { waitCanary = false } = this.#flags;
    const isLate = this.#isLate(moment);
    const verifyMs = this.#verifier.remainingMs(service, progress, elapsedMs);
    this.#stablePolls = progress.isConverged ? this.#stablePolls + 1 : 0;
    // A short --wait-timeout shortens the verification, unless a task has failed.
    const isCut = isLate && progress.isConverged && !this.#stalls.hasExits;
    const isSteady = this.#stablePolls >= STABLE_POLLS && (verifyMs === 0 || isCut);
    if (hasCanary(service)) this.#canary ??= service;
    if (hasCanary(service) && isSteady) this.#advice ??= canaryNextSteps(service);
    const isUndecided = waitCanary && hasCanary(service);
    this.#isVerified = isSteady && !isUndecided;
    this.view = { name: this.name, service, progress, verifyMs, advice: this.#advice };

    if (this.#isVerified) return this.#rollback ?? this.#replacedCanary(service);
    const limit = this.#limit(isLate, isStalled && !(isUndecided && this.#advice));
    if (isSteady && isLate) return notConverged(undecidedReason(service), undefined, limit);
    const isVerifying = progress.isConverged && (isCut || !isLate);
    const failure =
      pausedFailure(service, tasks, progress) ??
      this.#taskFailure(service, progress, moment, isVerifying ? undefined : limit);
    if (failure === undefined || this.#rollback === undefined) return failure;
    const reason = `${this.#rollback.reason}; then the rollback failed: ${failure.reason}`;
    return { ...failure, ...this.#rollback, reason };
  }

  #isLate({ elapsedMs }: Moment): boolean {
    const { waitTimeout: ns = 0 } = this.#flags;
    return ns > 0 && elapsedMs >= ns / NS_PER_MS;
  }

  /** Names the time limit that the wait has reached. Returns undefined if the wait may continue. */
  #limit(isLate: boolean, isStalled: boolean): string | undefined {
    const { waitTimeout: ns } = this.#flags;
    if (ns !== undefined) return isLate ? `after ${ns / 1e9}s` : undefined;
    return isStalled ? 'for lack of progress (see --wait-timeout)' : undefined;
  }

  #taskFailure(
    { Spec: spec = {} }: Service,
    progress: Convergence,
    { calmMs, hasFailure }: Moment,
    limit: string | undefined,
  ): Failure | undefined {
    const lost = progress.slots.find((slot) => slot.isLost);
    this.#lostPolls = lost === undefined ? 0 : this.#lostPolls + 1;
    if (lost !== undefined && this.#lostPolls >= LOST_POLLS) {
      const reason = `${lost.state}: ${lost.error || 'no reason given'}`;
      return notConverged(`task ${spec.Name}.${lost.name} ${reason}`, lost.task);
    }
    const { reason, task } = this.#stalls.explain(spec, progress);
    if (limit !== undefined) return notConverged(reason, task, limit);
    if (calmMs < PATIENCE_MS || this.#flags.waitTimeout === 0) return undefined;
    if (this.#stalls.isRepeating) return notConverged(reason, task, 'after repeated failures');
    if (NO_ENGINE.test(reason)) return notConverged(reason, task, 'for an engine');
    // A node may still return, but the command has failed in any case.
    if (!hasFailure || !isBlocked(progress)) return undefined;
    return notConverged(reason, task, 'because another service has failed');
  }

  /** Detects that another update, such as one back to the old spec, has ended the canary. */
  #replacedCanary({ Spec }: Service): Failure | undefined {
    const tried = (this.#canary?.Spec ?? Spec)?.TaskTemplate;
    if (isSameSpec(tried, Spec?.TaskTemplate)) return undefined;
    return { outcome: 'was changed meanwhile', reason: 'another update has replaced its canary' };
  }
}

/** Excludes a lost ssh connection, because each further attempt would be a login. */
function isTransient(error: ExpectedError): boolean {
  const { code, systemCode } = error.detail;
  return isUnavailable(error) || (code === 'UNREACHABLE' && systemCode !== 'SSH');
}

async function readService(client: AgentClient, id: string) {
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
