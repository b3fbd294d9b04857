// The leader's heartbeats let another manager take over long before its etcd lease expires.

import { REQUEST_ROUND_TRIPS, type RoundTripOf } from '../../core/distance.ts';
import { splitHostPort } from '../../core/net/ip.ts';
import type { Scope } from '../../core/scope.ts';
import { HttpClient, HttpError } from '../../io/http/http-client.ts';
import type { Caller } from '../../io/pki/tls-options.ts';
import { tlsClientOptions } from '../../io/pki/tls-options.ts';
import { MANAGER_PORT } from '../../protocol/manager-port.ts';
import { PEER_ROUTES } from '../../protocol/peer-routes.ts';
import { splitRequest } from '../../protocol/route.ts';
import type { Leader } from './store-connection.ts';

const PULSE_MS = 500;
/** Timeout of three missed heartbeats, after which a leader counts as dead or cut off. */
const SILENCE_MS = 1_500;
/** Round trips in which TCP repairs a lost heartbeat, also if the first repair gets lost. */
const REPAIR_ROUND_TRIPS = 3;
/** Timeout for reconnecting to the leader after the heartbeat connection broke. */
const RECONNECT_TIMEOUT_MS = 1_000;
/** Delay between attempts to connect to an unreachable leader. */
const RETRY_MS = 500;
const NOT_LEADING_STATUS = 503;

/** Returns a stream of heartbeats, until the term ends. */
export function pulses(term: Scope): ReadableStream<Uint8Array> {
  const beat = Uint8Array.of(0x0a);
  return new ReadableStream({
    start: (controller) => controller.enqueue(beat),
    async pull(controller) {
      await term.pause(PULSE_MS);
      if (term.isClosed) controller.close();
      else controller.enqueue(beat);
    },
  });
}

interface LeaderWatch {
  readonly leader: Leader;
  readonly trust: () => Caller;
  readonly roundTripOf: RoundTripOf;
  /** Called on each heartbeat. */
  readonly onPulse: () => void;
  /** Called while heartbeats are missing; `wasReachable` if some just came. Must not reject. */
  readonly onSilent: (wasReachable: boolean) => Promise<void>;
}

/** Reconnects to the leader's heartbeat stream until `scope` closes. Never rejects. */
export async function watchLeader(scope: Scope, watch: LeaderWatch): Promise<void> {
  let wasReachable = false;
  while (!scope.isClosed) {
    const isReachable = await listen(
      scope,
      watch,
      wasReachable ? RECONNECT_TIMEOUT_MS : SILENCE_MS,
    );
    if (scope.isClosed) return;
    if (!isReachable) {
      if (wasReachable) scope.log.warn({ ...watch.leader }, 'the leader has stopped responding');
      await watch.onSilent(wasReachable);
      await scope.pause(RETRY_MS);
    }
    wasReachable = isReachable;
  }
}

/** Reads the leader's heartbeats until they stop. Returns true if at least one arrived. */
async function listen(
  scope: Scope,
  { leader, trust, roundTripOf, onPulse }: LeaderWatch,
  firstMs: number,
): Promise<boolean> {
  const silence = new AbortController();
  const abortAfter = (lanMs: number, roundTrips: number): (() => void) =>
    scope.after(lanMs + roundTrips * roundTripOf(leader.nodeId), () => silence.abort());
  let cancelTimeout = abortAfter(firstMs, REQUEST_ROUND_TRIPS);
  let hasPulse = false;
  try {
    const signal = AbortSignal.any([scope.signal, silence.signal]);
    for await (const _ of await openPulses(leader.address, trust, signal)) {
      if (!scope.isClosed) onPulse();
      hasPulse = true;
      cancelTimeout();
      cancelTimeout = abortAfter(SILENCE_MS, REPAIR_ROUND_TRIPS);
    }
  } catch {
    // The kind of connection error does not matter, only whether a heartbeat arrived.
  } finally {
    cancelTimeout();
  }
  return hasPulse;
}

/** Asks a manager whether it leads. Returns undefined without an answer in time. */
export async function askLeads(
  address: string,
  trust: () => Caller,
  timeoutMs: number,
): Promise<boolean | undefined> {
  try {
    await openPulses(address, trust, AbortSignal.timeout(timeoutMs));
    return true;
  } catch (error) {
    const detail = error instanceof HttpError ? error.detail : undefined;
    return detail?.code === 'STATUS' && detail.status === NOT_LEADING_STATUS ? false : undefined;
  }
}

function openPulses(
  address: string,
  trust: () => Caller,
  signal: AbortSignal,
): Promise<AsyncIterable<Uint8Array>> {
  const { host, port } = splitHostPort(address, MANAGER_PORT);
  const options = () => tlsClientOptions(trust());
  const http = new HttpClient({ kind: 'tls', host, port, options }, { peerName: 'the leader' });
  return http.stream(...splitRequest(PEER_ROUTES.LeaderPulse.request), { signal });
}
