import type { SecureEvent } from '../../src/dataplane/commands.ts';
import type { Counters } from '../../src/dataplane/counters.ts';
import type { Peers } from '../../src/dataplane/peers.ts';
import { aeadProviders, chooseAead } from '../../src/dataplane/secure/choose.ts';
import { SecureSessions } from '../../src/dataplane/secure/secure-sessions.ts';
import type { Arena } from '../../src/io/linux/arena.ts';

/** Creates the encryption sessions of a packet thread under test. The default clock stays at 0. */
export function secureSessions(
  arena: Arena,
  counters: Counters,
  peers: Peers,
  more: {
    readonly post?: (event: SecureEvent) => void;
    readonly nowMs?: () => number;
    readonly lane?: number;
  } = {},
): SecureSessions {
  return new SecureSessions({
    arena,
    aead: chooseAead(aeadProviders(arena), arena),
    lane: 0,
    counters,
    peers,
    post: () => {},
    nowMs: () => 0,
    ...more,
  });
}
