import type { Log } from '../core/capabilities.ts';
import type { ManagerTrust } from '../io/manager-client.ts';
import { describeRecovery, isBefore, type RecoveredSide } from '../manager/protocol/recovery.ts';
import type { AssignmentSet } from '../manager/protocol/session-protocol.ts';
import type { Identity, RecoveryLosses } from './files/identity.ts';
import type { Node } from './node.ts';
import { RecoveryWatch, readSide, SIDE_KEY } from './session/recovery-watch.ts';

/** Maximum length of one list of lost changes in `weft status`. The log has the whole list. */
const LIST_CHARS_MAX = 400;

/** Parts of a host that a {@link NodeRecovery} needs. */
export interface NodeRecoveryDeps {
  readonly log: Log;
  readonly trust: () => ManagerTrust;
  readonly identity: () => Identity;
  /** Saves a change of the identity. */
  readonly remember: (change: Pick<Identity, 'recovered' | 'losses'>) => Promise<void>;
  readonly node: () => Node | undefined;
  /** Stops this host's manager if the recovery supersedes its state. */
  readonly checkManager: () => Promise<void>;
}

/** Last recovery of the cluster, as `weft status` shows it. */
export interface RecoveryReport extends RecoveryLosses {
  /** `forced on host1 at 2026-01-31T12:00:00Z`. */
  readonly description: string;
  /** Command that returns to the state in `backup`. */
  readonly advice?: string;
}

/** Moves this host over to a recovered cluster, announces that by gossip, and records what the host has lost. */
export class NodeRecovery {
  readonly watch: RecoveryWatch;
  readonly #deps: NodeRecoveryDeps;
  /** JSON of the last announcement. */
  #announced = '';

  constructor(deps: NodeRecoveryDeps) {
    const { log, trust } = deps;
    this.#deps = deps;
    this.watch = new RecoveryWatch(
      { log, ask: (manager) => readSide(manager, trust), onFollow: (side) => this.#follow(side) },
      deps.identity().recovered,
    );
  }

  /** Undefined if this host knows of no recovery. */
  get report(): RecoveryReport | undefined {
    const { recovered, losses = {} } = this.#deps.identity();
    if (recovered === undefined) return undefined;
    const advice = losses.backup === undefined ? {} : { advice: undoAdvice(losses.backup) };
    return { description: describeRecovery(recovered.recovery), ...losses, ...advice };
  }

  /** Announces the followed cluster again after a start of the node. */
  resume(): void {
    const { followed } = this.watch;
    if (followed === undefined) return;
    const assigned = this.#deps.node()?.assignments;
    const isAssigned = assigned?.recovery?.id === followed.recovery.id;
    this.#announce(isAssigned ? { ...followed, managers: assigned.managers } : followed);
  }

  /** Takes assignments before the node applies them, and names the tasks that a recovered cluster ends. */
  async assigned(
    { recovery, managers, tasks }: AssignmentSet,
    before: AssignmentSet | undefined,
  ): Promise<void> {
    if (recovery === undefined || isBefore(recovery, this.watch.followed?.recovery)) return;
    this.#announce({ recovery, managers });
    if (before === undefined || before.recovery?.id === recovery.id) return;
    const kept = new Set(tasks.filter(isWanted).map(({ id }) => id));
    const ended = before.tasks.filter((task) => isWanted(task) && !kept.has(task.id));
    if (ended.length === 0) return;
    const names = ended.map(({ name }) => name);
    this.#deps.log.warn(
      { tasks: names, recovery: describeRecovery(recovery) },
      'tasks end that the cluster does not have, or has replaced',
    );
    await this.noteLosses({ tasks: names });
  }

  /** Says if one of `managers` manages the latest recovered cluster. This host follows that cluster from then on. */
  async isManagedAt(managers: readonly string[]): Promise<boolean> {
    for (const manager of managers) {
      const side = await readSide(manager, this.#deps.trust).catch(() => undefined);
      const recovery = side?.recovery;
      if (side === undefined || recovery === undefined) continue;
      await this.watch.follow({ recovery, managers: side.managers });
      if (this.watch.followed?.recovery.id === recovery.id) return true;
    }
    return false;
  }

  /** Adds to the losses that `weft status` shows. */
  async noteLosses({ changes, ...others }: RecoveryLosses): Promise<void> {
    const { identity, remember } = this.#deps;
    const cut = changes && { changes: changes.map(shortened) };
    await remember({ losses: { ...identity().losses, ...others, ...cut } });
  }

  async #follow(side: RecoveredSide): Promise<void> {
    const { log, remember, checkManager, node } = this.#deps;
    const { managers, recovery } = side;
    log.warn({ managers }, `the cluster was ${describeRecovery(recovery)}: this host follows it`);
    this.#announce(side);
    void checkManager();
    await remember({ recovered: side, losses: {} });
    // The recovered cluster may have other gossip keys. The other nodes must hear the announcement before this node changes keys.
    await node()?.peers.settled([]);
    if (this.watch.followed === side && node()?.session.isOutdated === true) node()?.seek(managers);
  }

  #announce(side: RecoveredSide): void {
    const text = JSON.stringify(side);
    const node = this.#deps.node();
    if (node === undefined || text === this.#announced) return;
    this.#announced = text;
    node.peers.announce(SIDE_KEY, JSON.parse(text));
  }
}

/** Names the command that lets a superseded state take the place of the recovered cluster. */
export function undoAdvice(backup: string): string {
  return `on a host outside the cluster, with a copy of the backup: weft init --force-new-cluster --restore ${backup}`;
}

function isWanted({ desiredState }: AssignmentSet['tasks'][number]): boolean {
  return desiredState === 'running';
}

function shortened(list: string): string {
  return list.length <= LIST_CHARS_MAX ? list : `${list.slice(0, LIST_CHARS_MAX)}… (see the log)`;
}
