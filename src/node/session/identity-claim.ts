import { networkInterfaces } from 'node:os';
import { toHex } from '../../core/byte-arrays.ts';
import type { Random } from '../../core/capabilities.ts';
import type { Scope } from '../../core/scope.ts';
import { HttpError } from '../../io/http-client.ts';
import type { Claimant } from '../../protocol/claimant.ts';
import type { AssignmentSet } from '../../protocol/session-protocol.ts';
import type { Identity } from '../files/identity.ts';

/** HTTP statuses of a session request if the node runs on another host, and if it may. */
const CLONE_STATUS = 409;
const DOUBT_STATUS = 403;
/** Timeout of a hold without a leader. The node may need gossip to find one. */
const HOLD_MS = 5_000;
/** Timeout of a hold after a leader's doubt. It covers the backoff and the next request. */
const DOUBT_MS = 15_000;
const RUN_ID_BYTES = 16;

interface HostFacts {
  readonly identity: Identity;
  readonly description: { readonly hostname: string };
  readonly isAddressMissing: boolean;
}

export interface IdentityClaimDeps {
  readonly scope: Scope;
  readonly random: Random;
  /** Called when a hold ends, and when the leader refuses this host. */
  readonly onDecided: () => void;
}

/**
 * This host's claim to be its node. While the claim is held, the host starts no task, talks to no
 * peer, and makes no request in the node's name. A refusal holds it until the agent restarts, so
 * that a clone does not take over when the original reboots.
 */
export class IdentityClaim {
  readonly claimant: Claimant;
  readonly #deps: IdentityClaimDeps;
  readonly #host: HostFacts;
  #hold: PromiseWithResolvers<void> | undefined;
  #cancelTimeout = (): void => {};
  #refusal: string | undefined;

  constructor(deps: IdentityClaimDeps, host: HostFacts) {
    this.#deps = deps;
    this.#host = host;
    const runId = toHex(deps.random.bytes(RUN_ID_BYTES));
    this.claimant = { runId, hostname: host.description.hostname, address: addressOf(host) };
  }

  /** Promise of the end of the hold. Undefined while this host may act as the node. */
  get hold(): Promise<void> | undefined {
    return this.#hold?.promise;
  }

  /** Explanation for a host that the leader has refused. */
  get refusal(): string | undefined {
    return this.#refusal;
  }

  /**
   * Holds a worker that boots at another address than the leader knew, as a clone does. A manager
   * cannot wait for a leader, whose election may need it.
   */
  booted({ nodes }: Pick<AssignmentSet, 'nodes'>): void {
    const { identity, isAddressMissing } = this.#host;
    const known = nodes.find(({ id }) => id === identity.nodeId);
    if (known === undefined || identity.role === 'manager') return;
    const hasMoved =
      known.address !== identity.advertiseAddress || known.localAddress !== identity.localAddress;
    if (hasMoved || isAddressMissing) this.#hold = Promise.withResolvers();
  }

  /** Starts the timeout of a hold, with the first request for a session. */
  asking(): void {
    this.#releaseIn(HOLD_MS);
  }

  /** Takes the error of a request for a session. */
  failed(error: unknown): void {
    if (!(error instanceof HttpError) || error.detail.code !== 'STATUS') return;
    if (error.detail.status === DOUBT_STATUS) this.#releaseIn(DOUBT_MS);
    if (error.detail.status !== CLONE_STATUS || this.#refusal !== undefined) return;
    this.#refusal =
      `${error.message}, so it starts no task. To make it a new node, run "weft leave" and "weft join" here. ` +
      'To replace the other host, shut that down, and restart the agent here';
    this.#hold ??= Promise.withResolvers();
    this.#deps.scope.log.error({ refusal: this.#refusal }, 'another host runs this node');
    this.#deps.onDecided();
  }

  /** Ends a hold, unless the leader has refused this host. */
  release(): void {
    if (this.#hold === undefined || this.#refusal !== undefined) return;
    this.#hold.resolve();
    this.#hold = undefined;
    this.#deps.onDecided();
  }

  #releaseIn(delayMs: number): void {
    if (this.#hold === undefined) return;
    this.#cancelTimeout();
    this.#cancelTimeout = this.#deps.scope.after(delayMs, () => this.release());
  }
}

/** Returns an address by which an operator can find this host. */
function addressOf({ identity, isAddressMissing }: HostFacts): string {
  if (!isAddressMissing) return identity.advertiseAddress;
  const [first] = networkInterfaces()[identity.addressChoice?.device ?? ''] ?? [];
  return first?.address ?? 'another address';
}
