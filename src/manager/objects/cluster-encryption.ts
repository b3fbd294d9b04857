// Conditions of the modes that encrypt every network. An older node would ignore such a mode, and
// send plaintext.

import { preconditionFailed } from '../../protocol/http/manager-error.ts';
import {
  type EncryptionMode,
  encryptsEveryNetwork,
} from '../../protocol/options/encryption-mode.ts';
import type { StateView } from '../state/cluster-state.ts';
import { GOSSIP_KEYS_KEY } from '../state/record-keys.ts';
import { requireFeature } from './node-features.ts';

/**
 * Refuses a mode while a node is too old, or while gossip would reveal the endpoints. Gossip keys
 * are not turned on here, because they would lock out the serf agents that share the gossip.
 *
 * @throws {ManagerError} PRECONDITION
 */
export function requireAbleToEncrypt(view: StateView, encryption: EncryptionMode): void {
  if (!encryptsEveryNetwork({ encryption })) return;
  const action = `set the encryption to ${encryption}`;
  requireFeature(view.all('nodes'), 'encryption-modes', action);
  if (view.get(GOSSIP_KEYS_KEY)?.mode === 'strict') return;
  throw preconditionFailed(
    `Cannot ${action}: gossip is not encrypted, expected "weft gossip key rotate" first`,
  );
}
