import { invariant } from '../core/invariant.ts';

// Protocol constants, on which both peers must agree. The times are WireGuard's (whitepaper section
// 6.1 and wireguard-go device/constants.go).

/** Session age at which the initiator rekeys, if the session is still sending. */
export const REKEY_AFTER_MS = 120_000;
/** Maximum age of a session. An older session neither sends nor receives. */
export const REJECT_AFTER_MS = 180_000;
/** Number of sent messages that triggers a rekey, far below the counter's limit of 2^64. */
export const REKEY_AFTER_MESSAGES: number = 2 ** 60;
/** Timeout for the response to an initiation. The initiator then retries. */
export const REKEY_TIMEOUT_MS = 5_000;
/** Maximum jitter added to {@link REKEY_TIMEOUT_MS}, so that two peers do not retry in lockstep. */
export const REKEY_JITTER_MS_MAX = 334;
/**
 * Timeout for a handshake including all retries. Packets that wait for the session are then
 * dropped.
 */
export const REKEY_ATTEMPT_MS = 90_000;
/** Delay after which a node that has received data but sent nothing sends a keepalive. */
export const KEEPALIVE_MS = 10_000;
/** Lifetime of the cookie secret, and of a received cookie. */
export const COOKIE_MS = 120_000;
/** Minimum interval between two accepted initiations from one peer. */
export const INITIATION_INTERVAL_MS = 20;

// Implementation constants, which can be tuned without affecting compatibility.

/**
 * Window in which initiations from both peers count as simultaneous. The peer with the smaller
 * public key wins.
 */
export const CROSSING_MS = 1_000;
/**
 * Maximum number of handshake messages per second before senders must prove their address with a
 * cookie.
 */
export const UNLOADED_MESSAGES_PER_SECOND = 100;
/**
 * Time for which a node stays under load after the rate drops (wireguard-go `UnderLoadAfterTime`).
 */
export const UNDER_LOAD_MS = 1_000;
/**
 * Maximum rate and burst of handshake messages per source address under load (wireguard-go
 * ratelimiter).
 */
export const LOADED_MESSAGES_PER_SECOND = 20;
export const LOADED_BURST = 5;
/**
 * Maximum number of rate-limited source addresses. Under load, messages from further addresses are
 * dropped.
 */
export const LIMITED_ADDRESSES_MAX = 4_096;

invariant(
  REKEY_AFTER_MS + KEEPALIVE_MS + REKEY_TIMEOUT_MS < REJECT_AFTER_MS,
  'a session can be renewed before it is refused',
);
