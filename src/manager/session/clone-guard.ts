import { isSameJson } from '../../core/json-values.ts';
import type { Loop } from '../../core/scope.ts';
import type { Claimant } from '../../protocol/claimant.ts';
import { ManagerError } from '../../protocol/http/manager-error.ts';
import type { ManagerContext } from '../state/manager-context.ts';
import type { NodeRecord } from '../state/records.ts';
import type { ProbeHost } from './node-monitor.ts';

/** Timeout for the holder of a session to answer. Only a host that vanished uses it up. */
const LIVENESS_CHECK_MS = 2_000;
/** Time for which a silent clone stays listed. A clone reports at least every 8 s. */
const LISTED_MS = 30_000;
const EXPIRY_CHECK_MS = 5_000;
/** Maximum number of listed clones of one node. */
const CLONES_MAX = 8;

export interface CloneGuardContext extends ManagerContext {
  readonly probeHost: ProbeHost;
  /** Checks that a node's agent sends heartbeats, and has not announced its exit. */
  readonly isPresent: (nodeId: string) => boolean;
  readonly checkLiveness: (nodeId: string, number: number) => void;
}

interface Holder {
  readonly claimant: Claimant;
  /** Functions that end the open liveness checks, by number. BOUNDED by the open requests. */
  readonly checks: Map<number, (hasAnswered: boolean) => void>;
}

/**
 * Guard of a live session against a second host with the node's certificate. No stored fact tells
 * a clone from a host that has rebooted or moved, so the guard asks the holder of the session. The
 * connection of an agent that has ended is closed, or resets at that question.
 */
export class CloneGuard {
  readonly #context: CloneGuardContext;
  /** Hosts with a session by node ID, except older agents. BOUNDED by the nodes. */
  readonly #holders = new Map<string, Holder>();
  /** Times of the clones' last requests, by node ID and name. BOUNDED by {@link CLONES_MAX} each. */
  readonly #clones = new Map<string, Map<string, number>>();
  readonly #storing: Loop;
  #lastCheck = 0;

  /** Takes over the clones that the previous leader has listed. */
  constructor(context: CloneGuardContext) {
    const { scope, state, clock } = context;
    this.#context = context;
    this.#storing = scope.loop('list the clones of nodes', () => this.#store());
    for (const { id, clones } of state.all('nodes')) {
      if (clones) this.#clones.set(id, new Map(clones.map((name) => [name, clock.nowMs()])));
    }
    if (this.#clones.size > 0) this.#storing.wake(LISTED_MS);
  }

  opened(nodeId: string, claimant: Claimant | undefined): void {
    if (claimant === undefined) return;
    this.#holders.set(nodeId, { claimant, checks: new Map() });
    // A clone at this address has replaced the original, or joined anew, possibly under a new name.
    const suffix = nameOf({ ...claimant, hostname: '' });
    for (const clones of this.#clones.values()) {
      for (const name of [...clones.keys()].filter((one) => one.endsWith(suffix))) {
        clones.set(name, Number.NEGATIVE_INFINITY);
        this.#storing.wake();
      }
    }
  }

  ended(nodeId: string): void {
    for (const end of this.#holders.get(nodeId)?.checks.values() ?? []) end(false);
    this.#holders.delete(nodeId);
  }

  /** Takes a report's number. A report without it may be the last of an agent that has ended. */
  answered(nodeId: string, answer: number): void {
    for (const [number, end] of this.#holders.get(nodeId)?.checks ?? []) {
      if (number <= answer) end(true);
    }
  }

  /** Returns the host that has the node's session, unless that is `claimant`. */
  rivalOf(nodeId: string, claimant: Claimant | undefined): Claimant | undefined {
    const holder = this.#holders.get(nodeId)?.claimant;
    return claimant === undefined || holder?.runId === claimant.runId ? undefined : holder;
  }

  /**
   * Resolves if `claimant` may take the session from its rival.
   *
   * @throws {ManagerError} MISMATCH if the rival answers, FORBIDDEN if only its kernel does
   */
  async contest(node: NodeRecord, claimant: Claimant): Promise<void> {
    const { isPresent, probeHost } = this.#context;
    const holder = this.#holders.get(node.id);
    const holds = (): boolean => this.#holders.get(node.id) === holder && isPresent(node.id);
    if (holder === undefined || !holds()) return;
    const isElsewhere = claimant.address !== node.advertiseAddress;
    const isHostUp = isElsewhere && probeHost(node.advertiseAddress, node.gossipPort);
    const conflict = `This host, ${nameOf(claimant)}, has the identity of ${nameOf(holder.claimant)}`;
    if (await this.#checkLiveness(node.id, holder)) {
      this.list(node, claimant);
      const detail = { code: 'MISMATCH', kind: 'node', field: 'host' } as const;
      throw new ManagerError(detail, `${conflict}, whose agent was running`);
    }
    if (holds() && (await isHostUp))
      throw new ManagerError({ code: 'FORBIDDEN' }, `${conflict}, whose agent may still run`);
  }

  /** Lists a refused host in the node's record, for {@link LISTED_MS}. */
  list(
    { id: nodeId, description, advertiseAddress: address }: NodeRecord,
    claimant: Claimant,
  ): void {
    const clones = this.#clones.get(nodeId) ?? new Map<string, number>();
    const refused = nameOf(claimant);
    if (!clones.has(refused)) {
      if (clones.size >= CLONES_MAX) return;
      const kept = nameOf({ hostname: description.hostname, address });
      this.#context.log.warn({ nodeId, kept, refused }, 'two hosts have the identity of one node');
      this.#storing.wake();
    }
    this.#clones.set(nodeId, clones.set(refused, this.#context.clock.nowMs()));
  }

  async #checkLiveness(nodeId: string, { checks }: Holder): Promise<boolean> {
    const { promise, resolve } = Promise.withResolvers<boolean>();
    const number = ++this.#lastCheck;
    checks.set(number, resolve);
    const cancel = this.#context.scope.after(LIVENESS_CHECK_MS, () => resolve(false));
    this.#context.checkLiveness(nodeId, number);
    const hasAnswered = await promise;
    cancel();
    checks.delete(number);
    return hasAnswered;
  }

  async #store(): Promise<number | undefined> {
    const { writer, clock } = this.#context;
    for (const heard of this.#clones.values()) {
      for (const [name, atMs] of heard) if (clock.nowMs() - atMs >= LISTED_MS) heard.delete(name);
    }
    await writer.write((draft) => {
      for (const [nodeId, heard] of this.#clones) {
        const node = draft.find('nodes', nodeId);
        const clones = [...heard.keys()];
        if (node === undefined || isSameJson(node.clones ?? [], clones)) continue;
        const { clones: _, ...rest } = node;
        draft.save('nodes', clones.length === 0 ? rest : { ...rest, clones });
      }
    });
    for (const [nodeId, heard] of this.#clones) if (heard.size === 0) this.#clones.delete(nodeId);
    return this.#clones.size === 0 ? undefined : EXPIRY_CHECK_MS;
  }
}

function nameOf({ hostname, address }: Omit<Claimant, 'runId'>): string {
  return `${hostname} at ${address}`;
}
