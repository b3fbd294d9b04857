import { invariant } from '../../core/invariant.ts';

// Constants of the encrypted channel between two nodes, on which both must agree. The times are
// WireGuard's (whitepaper section 6.1 and wireguard-go device/constants.go).

/** Age of a session at which its initiator rekeys, if it is still sending data. */
export const REKEY_AFTER_MS = 120_000;
/** Maximum age of a Noise session. An older session neither encrypts nor decrypts. */
export const REJECT_AFTER_MS = 180_000;
/** Number of sent messages that triggers a rekey, far below the nonce counter's limit of 2^64. */
export const REKEY_AFTER_MESSAGES: number = 2 ** 60;
/** Timeout for the response to a Noise handshake initiation. The initiator then retries. */
export const REKEY_TIMEOUT_MS = 5_000;
/**
 * Earlier retry within the first {@link REKEY_TIMEOUT_MS}, while packets wait for keys. Unlike in
 * WireGuard, one lost datagram then delays a new connection no longer than a lost SYN.
 */
export const URGENT_RETRY_MS = 1_000;
/** Maximum jitter of {@link REKEY_TIMEOUT_MS}, so that two peers do not retry in lockstep. */
export const REKEY_JITTER_MS_MAX = 334;
/** Timeout for a handshake with all retries. Packets that wait for keys are then dropped. */
export const REKEY_ATTEMPT_MS = 90_000;
/** Delay after which a node that has received data but sent nothing sends a keepalive. */
export const KEEPALIVE_MS = 10_000;
/** Lifetime of a cookie, and of the secret from which a node derives its cookies. */
export const COOKIE_MS = 120_000;
/** Minimum interval between two answered Noise handshake initiations from one peer. */
export const INITIATION_INTERVAL_MS = 20;

// Local limits, which can be tuned without affecting compatibility between nodes.

/** Window in which two initiations count as simultaneous. The smaller public key then wins. */
export const CROSSING_MS = 1_000;
/** Maximum handshake rate before senders must prove their address with a cookie. */
export const UNLOADED_MESSAGES_PER_SECOND = 100;
/** Time for which cookies are still demanded after a flood (wireguard-go `UnderLoadAfterTime`). */
export const UNDER_LOAD_MS = 1_000;
/** Maximum rate and burst per source address under load (wireguard-go ratelimiter). */
export const LOADED_MESSAGES_PER_SECOND = 20;
export const LOADED_BURST = 5;
/** Maximum number of rate-limited addresses. Under load, further addresses are dropped. */
export const LIMITED_ADDRESSES_MAX = 4_096;

invariant(
  REKEY_AFTER_MS + KEEPALIVE_MS + REKEY_TIMEOUT_MS < REJECT_AFTER_MS,
  'a session can be renewed before it is refused',
);
