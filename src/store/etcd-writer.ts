import { randomUUID } from 'node:crypto';
import { Serial } from '../core/serial.ts';
import type { StoreCondition, StoreOp, StoreResult } from '../core/store.ts';
import { StoreError } from '../core/store-error.ts';
import type {
  Compare,
  KeyValue,
  RequestOp,
  TxnRequest,
  TxnResponse,
} from './etcd/etcd-protocol.ts';
import type { Term } from './etcd/leadership.ts';
import type { EtcdAccess, HeadReading } from './etcd-access.ts';
import type { EtcdFollower } from './etcd-follower.ts';
import { type Head, type HeadValue, toHead } from './etcd-layout.ts';
import { checkTransaction, encodeValue } from './transaction.ts';

/**
 * Extra timeout per operation of an etcd transaction, so that a large transaction is not retried
 * too early. etcd needs 0.5 s for 10,000 operations on two idle cores, and a retry doubles that
 * time.
 */
const OPERATION_MS = 1;

export interface WriterDeps {
  readonly access: EtcdAccess;
  readonly follower: EtcdFollower;
  /** Constant difference: etcd's revision minus the cluster store's revision. */
  readonly offset: number;
  /** Initial revision of the cluster store, before its first transaction in etcd. */
  readonly base: number;
}

/** Transaction of the cluster store, converted to etcd operations. */
interface Write {
  /** Unique ID of the transaction. */
  readonly id: string;
  readonly conditions: readonly StoreCondition[];
  readonly fence: Term | undefined;
  readonly ops: readonly RequestOp[];
  /** Keys of a transaction that only deletes. It changes nothing if none of them exists. */
  readonly doubtful: readonly Buffer[];
}

/** State of the keys that decide whether a transaction can commit, read at one revision. */
interface Situation {
  readonly head: Head;
  /** Revision of etcd at which the transaction's keys were read. */
  readonly atRevision: number;
  readonly isFenced: boolean;
  /** First key whose transaction condition fails. Undefined if all conditions hold. */
  readonly conflict: string | undefined;
  /** True if at least one key of a delete-only transaction exists. */
  readonly isChange: boolean;
}

/** Result of a store transaction, with etcd's revision at the time of the result. */
interface Outcome {
  readonly result: StoreResult;
  readonly atRevision: number;
}

/**
 * Writer that sends the cluster store's transactions to etcd one at a time. Each transaction does a
 * compare-and-swap on one fixed etcd key (the head key), storing the transaction's ID there. A
 * resent transaction therefore applies at most once. After a lost response, the key's history shows
 * whether the transaction was applied.
 */
export class EtcdWriter {
  readonly #deps: WriterDeps;
  /** Revision in etcd of the last store transaction that this manager knows. */
  #head = 0;
  readonly #writes = new Serial();
  #fence: Term | undefined;
  #isFenced = false;

  constructor(deps: WriterDeps) {
    this.#deps = deps;
  }

  get fence(): Term | undefined {
    return this.#fence;
  }

  /** Sets the leadership term for fencing. Later writes succeed only while that term lasts. */
  set fence(fence: Term | undefined) {
    this.#fence = fence;
    this.#isFenced = false;
  }

  /** Runs a transaction of the cluster store in etcd, as specified by `Store.transact`. */
  async transact(
    conditions: readonly StoreCondition[],
    ops: readonly StoreOp[],
  ): Promise<StoreResult> {
    if (this.#isFenced) throw new StoreError({ code: 'STORE_FENCED' });
    const write = this.#prepare(conditions, ops);
    const { follower, offset } = this.#deps;
    follower.expect();
    const outcome = this.#writes.run(() => this.#write(write));
    void outcome.then(
      ({ atRevision }) => follower.settle(atRevision),
      () => follower.settle(0),
    );
    const { result } = await outcome;
    await follower.reached(result.revision + offset);
    return result;
  }

  #prepare(conditions: readonly StoreCondition[], ops: readonly StoreOp[]): Write {
    checkTransaction(conditions, ops);
    const { layout } = this.#deps.access;
    const present = new Set(
      conditions.filter(({ revision }) => revision > 0).map(({ key }) => key),
    );
    const isChange = ops.some(({ kind, key }) => kind === 'put' || present.has(key));
    return {
      id: randomUUID(),
      conditions,
      fence: this.#fence,
      ops: ops.map((op): RequestOp => {
        const key = layout.key(op.key);
        if (op.kind === 'delete') return { requestDeleteRange: { key } };
        return { requestPut: { key, value: Buffer.from(encodeValue(op.key, op.value)) } };
      }),
      doubtful: isChange ? [] : ops.map(({ key }) => layout.key(key)),
    };
  }

  async #write(write: Write): Promise<Outcome> {
    this.#head = Math.max(this.#head, this.#deps.follower.received);
    for (;;) {
      const outcome = (await this.#withoutChange(write)) ?? (await this.#change(write));
      if (outcome !== undefined) return outcome;
      // Another writer committed an unrelated transaction first, so retry.
    }
  }

  /** Completes a transaction that changes nothing by reading. Undefined if it needs a write. */
  async #withoutChange(write: Write): Promise<Outcome | undefined> {
    if (write.ops.length > write.doubtful.length) return undefined;
    const request = { compare: [], success: this.#reads(write), failure: [] };
    const response = await this.#deps.access.call('KV/Txn', request);
    const situation = this.#read(write, response);
    const { atRevision, head, isChange } = situation;
    const refusal = this.#refusal(write, situation);
    if (refusal !== undefined || isChange) return refusal;
    return { result: { ok: true, revision: head.modRevision - this.#deps.offset }, atRevision };
  }

  /** Sends the transaction to etcd. Returns undefined if another transaction committed first. */
  async #change(write: Write): Promise<Outcome | undefined> {
    const after = this.#head;
    let isLost = false;
    const onLost = (): void => {
      isLost = true;
    };
    const extraMs = write.ops.length * OPERATION_MS;
    const response = await this.#deps.access
      .call('KV/Txn', this.#request(write, after), { extraMs, onLost })
      .catch((error: unknown) => {
        throw isLost ? unknownOutcome(error) : error;
      });
    if (response.succeeded) return this.#done(Number(response.header.revision));
    const situation = this.#read(write, response);
    const written = isLost ? await this.#find(write.id, situation.head, after) : undefined;
    return written === undefined ? this.#refusal(write, situation) : this.#done(written);
  }

  #done(modRevision: number): Outcome {
    this.#head = modRevision;
    const revision = modRevision - this.#deps.offset;
    return { result: { ok: true, revision }, atRevision: modRevision };
  }

  /**
   * Returns a conflict if a condition has failed. Throws STORE_FENCED if this manager has lost the
   * leadership since it issued the transaction.
   */
  #refusal(write: Write, { head, atRevision, isFenced, conflict }: Situation): Outcome | undefined {
    this.#head = head.modRevision;
    if (isFenced) {
      if (write.fence === this.#fence) this.#isFenced = true;
      throw new StoreError({ code: 'STORE_FENCED' });
    }
    if (conflict === undefined) return undefined;
    const revision = head.modRevision - this.#deps.offset;
    return { result: { ok: false, conflict, revision }, atRevision };
  }

  #request({ id, conditions, fence, ops, ...write }: Write, after: number): TxnRequest {
    const { access, offset, base } = this.#deps;
    const { layout } = access;
    const isAt = (key: Buffer, modRevision: number): Compare => ({
      target: 'MOD',
      key,
      modRevision,
    });
    const head: HeadValue = { base, id, after };
    return {
      compare: [
        isAt(layout.head, after),
        ...(fence === undefined ? [] : [isAt(Buffer.from(fence.key), fence.revision)]),
        ...conditions.map(({ key, revision }) =>
          isAt(layout.key(key), revision === 0 ? 0 : revision + offset),
        ),
      ],
      success: [
        { requestPut: { key: layout.head, value: Buffer.from(JSON.stringify(head)) } },
        ...ops,
      ],
      failure: this.#reads({ id, conditions, fence, ops, ...write }),
    };
  }

  /** Builds the reads that show whether the conditions and the term hold. See {@link #read}. */
  #reads({ conditions, fence, doubtful }: Write): RequestOp[] {
    const { layout } = this.#deps.access;
    const keys = [
      ...(fence === undefined ? [] : [Buffer.from(fence.key)]),
      ...conditions.map(({ key }) => layout.key(key)),
      ...doubtful,
    ];
    return [
      { requestRange: { key: layout.head } },
      ...keys.map((key): RequestOp => ({ requestRange: { key, keysOnly: true } })),
    ];
  }

  #read({ conditions, fence }: Write, response: TxnResponse): Situation {
    const found = response.responses.map(({ responseRange }) => responseRange?.kvs[0]);
    const revisionOf = (kv: KeyValue | undefined): number => Number(kv?.modRevision ?? 0);
    const [head, ...rest] = found;
    if (head === undefined) throw new Error('The head key of the store is missing in etcd');
    const isFenced = fence !== undefined && revisionOf(rest.shift()) !== fence.revision;
    const conflict = conditions.find(
      ({ revision }, i) => revisionOf(rest[i]) !== (revision && revision + this.#deps.offset),
    );
    return {
      head: toHead(head),
      atRevision: Number(response.header.revision),
      isFenced,
      conflict: conflict?.key,
      isChange: rest.slice(conditions.length).some((kv) => kv !== undefined),
    };
  }

  /**
   * Determines whether etcd applied a store transaction whose response was lost. Searches the
   * history of transactions from `last` back to revision `after`.
   *
   * @returns the transaction's revision, or undefined if etcd did not apply the transaction and
   *   never will. In that case, another transaction committed first or a condition failed.
   */
  async #find(id: string, last: Head, after: number): Promise<number | undefined> {
    let head: Head | undefined = last;
    while (head !== undefined && head.modRevision > after) {
      const { value, modRevision }: Head = head;
      if (value.id === id) return modRevision;
      if (value.after === after) return undefined;
      const reading: HeadReading | undefined = await this.#deps.access
        .readHead(value.after)
        .catch((error) => {
          throw unknownOutcome(error);
        });
      head = reading?.head;
    }
    return undefined;
  }
}

function unknownOutcome(cause: unknown): unknown {
  if (!(cause instanceof StoreError)) return cause;
  const { detail } = cause;
  if (detail.code !== 'STORE_NO_QUORUM' && detail.code !== 'STORE_UNAVAILABLE') return cause;
  const reason = `${detail.reason}, and it is not known whether the last change was written`;
  return new StoreError({ code: 'STORE_NO_QUORUM', reason }, { cause });
}
