import type { Scope } from '../core/scope.ts';
import type { Caller } from '../io/pki/tls-options.ts';
import type { Identity, RecoveryLosses } from '../node/files/identity.ts';
import type { Node } from '../node/node.ts';
import { RecoveryWatch, readSide, SIDE_KEY, undoAdvice } from '../node/session/recovery-watch.ts';
import { describeRecovery, isBefore, type RecoveredSide } from '../protocol/recovery.ts';
import type { AssignmentSet } from '../protocol/session-protocol.ts';

/** Maximum length of a list of lost changes in `weft status`. The log has the whole list. */
const LIST_CHARS_MAX = 400;

export interface NodeRecoveryDeps {
  readonly scope: Scope;
  readonly trust: () => Caller;
  readonly identity: () => Identity;
  /** Saves a change to the node's identity file. */
  readonly remember: (change: Pick<Identity, 'recovered' | 'losses'>) => Promise<void>;
  readonly node: () => Node | undefined;
  /** Stops this host's manager if a cluster recovery has made its cluster state obsolete. */
  readonly checkManager: () => Promise<void>;
}

/** Last recovery of the cluster, as `weft status` shows it. */
export interface RecoveryReport extends RecoveryLosses {
  /** Summary of the cluster recovery, such as `forced on host1 at 2026-01-31T12:00:00Z`. */
  readonly description: string;
  /** Command that undoes the recovery from the backup of the earlier state. */
  readonly advice?: string;
}

/** Follows a recovery on a node: switches managers, gossips that, and records what was lost. */
export class NodeRecovery {
  readonly watch: RecoveryWatch;
  readonly #deps: NodeRecoveryDeps;
  /** Last gossiped recovery, as JSON, to skip duplicates. */
  #announced = '';

  constructor(deps: NodeRecoveryDeps) {
    const { scope, trust } = deps;
    this.#deps = deps;
    this.watch = new RecoveryWatch(
      { scope, ask: (manager) => readSide(manager, trust), onFollow: (side) => this.#follow(side) },
      deps.identity().recovered,
    );
  }

  get report(): RecoveryReport | undefined {
    const { recovered, losses = {} } = this.#deps.identity();
    if (recovered === undefined) return undefined;
    const advice = losses.backup === undefined ? {} : { advice: undoAdvice(losses.backup) };
    return { description: describeRecovery(recovered.recovery), ...losses, ...advice };
  }

  /** Announces the last recovery once the node runs. Gossip may have brought it during the start. */
  resume(): void {
    const { followed } = this.watch;
    if (followed === undefined) return;
    const assigned = this.#deps.node()?.assignments;
    const isAssigned = assigned?.recovery?.id === followed.recovery.id;
    this.#announce(isAssigned ? { ...followed, managers: assigned.managers } : followed);
    if (!isAssigned) void this.#switchManagers(followed);
  }

  /** Records the tasks that a recovered cluster lacks, before the node applies and stops them. */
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
    this.#deps.scope.log.warn(
      { tasks: names, recovery: describeRecovery(recovery) },
      'stopping tasks that the recovered cluster lacks or has replaced',
    );
    await this.recordLosses({ tasks: names });
  }

  /** Checks whether an address is a manager of the latest recovery, and then follows that. */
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

  /** Records tasks and changes that a cluster recovery discarded, for `weft status`. */
  async recordLosses({ changes, ...others }: RecoveryLosses): Promise<void> {
    const { identity, remember } = this.#deps;
    const cut = changes && { changes: changes.map(shortened) };
    await remember({ losses: { ...identity().losses, ...others, ...cut } });
  }

  async #follow(side: RecoveredSide): Promise<void> {
    const { scope, remember, checkManager } = this.#deps;
    const { managers, recovery } = side;
    scope.log.warn(
      { managers },
      `the cluster was ${describeRecovery(recovery)}: this host follows it`,
    );
    this.#announce(side);
    void checkManager();
    await remember({ recovered: side, losses: {} });
    await this.#switchManagers(side);
  }

  async #switchManagers(side: RecoveredSide): Promise<void> {
    const node = this.#deps.node();
    if (node === undefined) return;
    // The recovered cluster may use other gossip keys. Peers must learn of the recovery by gossip
    // before this node switches keys.
    await node.peers.settled([]);
    if (this.watch.followed === side && node.session.isOutdated) node.leader.seek(side.managers);
  }

  #announce(side: RecoveredSide): void {
    const text = JSON.stringify(side);
    const node = this.#deps.node();
    if (node === undefined || text === this.#announced) return;
    this.#announced = text;
    node.peers.announce(SIDE_KEY, JSON.parse(text));
  }
}

function isWanted({ desiredState }: AssignmentSet['tasks'][number]): boolean {
  return desiredState === 'running';
}

function shortened(list: string): string {
  return list.length <= LIST_CHARS_MAX ? list : `${list.slice(0, LIST_CHARS_MAX)}… (see the log)`;
}
