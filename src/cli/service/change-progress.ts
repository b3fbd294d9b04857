import type {
  ChangeProgress,
  EndingTask,
  UnconfirmedNode,
} from '../../protocol/messages/confirmation-messages.ts';
import { unlessMissing } from '../common/agent-client.ts';
import { refused } from '../common/cli-error.ts';
import { readRuleProgress } from './release-0.3.0-confirmation.ts';
import { STALL_TIMEOUT_MS } from './stall-detector.ts';
import type { WaitDeps } from './wait-clock.ts';

/** Duration of one request's wait. The nodes get that even when `--wait-timeout` has run out. */
const REQUEST_MS = 1_000;
const PAUSE_MS = 100;
/** Default timeout of the confirmations. It covers an agent's restart on a busy host. */
export const CONFIRM_TIMEOUT_MS = 30_000;

/** Description of what a command has changed. */
export interface Change {
  /** IDs of the services and nodes whose ending tasks the command awaits. */
  readonly ends?: readonly string[];
  /** IDs of the services, networks or cluster whose limits and closed ports no node may miss. */
  readonly protects?: readonly string[];
  /** Kind of those limits, if the command knows of any. An older leader then causes a warning. */
  readonly limits?: 'rules' | 'encryption' | undefined;
  /** True if the command has removed a service with ports, which the leader has thus forgotten. */
  readonly closesPorts?: boolean;
}

/** Waits until a command's changes are in force. See {@link ChangeWatch.conclude}. */
export async function waitForChange(deps: WaitDeps, change: Change = {}): Promise<void> {
  const watch = new ChangeWatch(deps, change);
  await watch.wait();
  watch.conclude();
}

/** Bounded wait until all changes before its start are in force. */
export class ChangeWatch {
  readonly #deps: WaitDeps;
  readonly #change: Change;
  /** IDs of the nodes that were ever expected to confirm. BOUNDED by the nodes. */
  readonly #expected = new Set<string>();
  /** Sick nodes that have had their warning. BOUNDED by the conditions of the nodes. */
  readonly #named = new Set<string>();
  #revision: number | undefined;
  /** Undefined if the leader confirms nothing. */
  #progress: Pick<ChangeProgress, 'Reconciled' | 'Nodes' | 'Tasks'> | undefined;
  #withoutBans: readonly string[] | undefined;

  constructor(deps: WaitDeps, change: Change) {
    this.#deps = deps;
    this.#change = change;
  }

  /** Tasks that have yet to stop, except on the nodes that do not answer. */
  get stopping(): readonly EndingTask[] {
    const { Nodes = [], Tasks = [] } = this.#progress ?? {};
    const silent = new Set(Nodes.filter(isSilent).map(({ ID }) => ID));
    return Tasks.filter(({ NodeID }) => !silent.has(NodeID));
  }

  /** Hostnames of the nodes that ignore a removal. Undefined if the leader itself bans no node. */
  get withoutBans(): readonly string[] | undefined {
    return this.#withoutBans;
  }

  /** Returns when the change is in force, the time is over, or the user interrupts. */
  async wait(): Promise<void> {
    const { clock } = this.#deps;
    let nodesUntilMs = clock.elapsedMs + CONFIRM_TIMEOUT_MS;
    let tasksUntilMs = 0;
    let fewestTasks = Number.POSITIVE_INFINITY;
    for (;;) {
      const dueMs = clock.elapsedMs + REQUEST_MS;
      await clock.patiently(() => this.#refresh());
      nodesUntilMs += Math.max(0, clock.elapsedMs - dueMs); // No node can confirm without a leader.
      if (this.#progress === undefined) return;
      this.#nameSickNodes();
      const { Tasks } = this.#progress;
      const awaitsNodes = this.#awaitsNodes();
      // A new leader asks the nodes again, which may be long after their first confirmation.
      if (!awaitsNodes) nodesUntilMs = clock.elapsedMs + CONFIRM_TIMEOUT_MS;
      if (Tasks.length > 0 && Tasks.length < fewestTasks) {
        fewestTasks = Tasks.length;
        const stopMs = Tasks.reduce((longest, { StopMs }) => Math.max(longest, StopMs), 0);
        tasksUntilMs = clock.elapsedMs + STALL_TIMEOUT_MS + stopMs;
      }
      const hasTime = (untilMs: number): boolean => clock.elapsedMs < (clock.limitMs ?? untilMs);
      const isOpen =
        (awaitsNodes && hasTime(nodesUntilMs)) ||
        (this.stopping.length > 0 && hasTime(tasksUntilMs));
      if (!isOpen || clock.isInterrupted || !(await clock.pause(PAUSE_MS))) return;
    }
  }

  /** Also waits for the changes since {@link wait}, unless the nodes have already used up their time. */
  async waitForLaterChanges(): Promise<void> {
    await this.#deps.clock.patiently(() => this.#refresh());
    if (this.#awaitsNodes()) return;
    this.#revision = undefined;
    await this.wait();
  }

  /**
   * Warns about each node that has not confirmed.
   *
   * @throws {CliError} if a node has missed a rule or a closed port, unless it was down from the
   *   start or is too old; or if the leader or a stopping task has used up the time
   */
  conclude({ onlyWarns = false } = {}): void {
    const { terminal, clock } = this.#deps;
    const warn = (text: string): void => terminal.writeError(`Warning: ${text}\n`);
    if (this.#progress === undefined) {
      if (this.#change.limits === 'rules' && this.#change.protects?.length)
        warn('no node has confirmed the rules: the leader runs an older weft');
      return;
    }
    const { Reconciled, Nodes } = this.#progress;
    // A node that went down during the wait may only have a silent agent, and still forward packets.
    const exposed = Nodes.filter((node) => this.#expected.has(node.ID) && this.#isExposed(node));
    for (const node of Nodes) if (!exposed.includes(node)) warn(this.#describe(node));
    const late = [
      ...(Reconciled ? [] : ['the leader has not acted on it: see "weft status" there']),
      ...this.stopping.map(
        ({ Name, WaitsFor }) =>
          `task ${Name} has not stopped${WaitsFor ? ` on node ${WaitsFor}` : ''}`,
      ),
    ];
    const reasons = exposed.map((node) => this.#describe(node));
    if (clock.isInterrupted) for (const reason of late) warn(reason);
    else reasons.push(...late);
    if (onlyWarns) for (const reason of reasons) warn(reason);
    if (onlyWarns || reasons.length === 0) return;
    const subject = this.#subjectOf(exposed);
    const state = `The ${subject} ${subject === 'rules' ? 'are' : 'is'} not in force yet`;
    const advice = this.#change.closesPorts
      ? 'Each node closes the ports when it reaches a manager'
      : 'Repeat the command to wait again';
    throw refused([state, ...reasons, `The cluster keeps the change. ${advice}`].join('\n'));
  }

  async #refresh(): Promise<void> {
    const { client, clock } = this.#deps;
    const { ends = [], protects = [] } = this.#change;
    const body = { Revision: this.#revision, Objects: ends, TimeoutMs: REQUEST_MS };
    const answer = await unlessMissing(client.call('POST /weft/changes/wait', { body }));
    this.#revision = answer?.Revision;
    this.#withoutBans = answer?.WithoutBans;
    this.#progress =
      (answer as ChangeProgress | undefined) ?? (await readRuleProgress(client, protects));
    for (const { ID, State, DownMs = Infinity } of this.#progress?.Nodes ?? []) {
      const wasUp = DownMs < clock.elapsedMs; // The clock includes the wait for the new tasks.
      if (State === 'awaited' || State === 'failed' || wasUp) this.#expected.add(ID);
    }
  }

  #nameSickNodes(): void {
    for (const { WaitsFor } of this.stopping) {
      if (WaitsFor === undefined || this.#named.has(WaitsFor)) continue;
      this.#named.add(WaitsFor);
      this.#deps.terminal.writeError(`Warning: waiting for tasks to stop on node ${WaitsFor}\n`);
    }
  }

  #awaitsNodes(): boolean {
    const { Reconciled = true, Nodes = [] } = this.#progress ?? {};
    return !Reconciled || Nodes.some((node) => node.State === 'awaited' || this.#mayRecover(node));
  }

  /** Checks whether a node's next attempt is worth the wait, since the command fails without it. */
  #mayRecover(node: UnconfirmedNode): boolean {
    return node.State === 'failed' && this.#isExposed(node);
  }

  #isExposed({ Objects, OpenPorts }: UnconfirmedNode): boolean {
    return this.#change.closesPorts === true || this.#protectsAny([...Objects, ...OpenPorts]);
  }

  #protectsAny(ids: readonly string[]): boolean {
    return ids.some((id) => this.#change.protects?.includes(id));
  }

  #subjectOf(nodes: readonly UnconfirmedNode[]): string {
    const lacksLimits = nodes.some(({ Objects }) => this.#protectsAny(Objects));
    return lacksLimits ? (this.#change.limits ?? 'rules') : 'change';
  }

  #describe(node: UnconfirmedNode): string {
    const line = `node ${node.Hostname} has not confirmed the ${this.#subjectOf([node])}: ${node.Reason}`;
    const tasks = this.#progress?.Tasks.filter(({ NodeID }) => NodeID === node.ID) ?? [];
    if (tasks.length === 0 || !isSilent(node)) return line;
    return `${line}; it may still run ${tasks.map(({ Name }) => Name).join(', ')}`;
  }
}

function isSilent({ State }: UnconfirmedNode): boolean {
  return State === 'awaited' || State === 'down';
}
