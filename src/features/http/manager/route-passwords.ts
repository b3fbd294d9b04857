import type { StateView } from '../../../manager/state/cluster-state.ts';
import { nameKey } from '../../../manager/state/record-keys.ts';
import type { ContentAssignment } from '../../../protocol/session-protocol.ts';
import { ROUTED_SERVICES } from './host-certificates.ts';

/** Returns the existing secrets of the routes' option `auth`, by name. */
export function authSecretsOf(view: StateView): ReadonlyMap<string, ContentAssignment> {
  const secrets = new Map<string, ContentAssignment>();
  for (const { routes = [] } of view.select(ROUTED_SERVICES)) {
    for (const { auth } of routes) {
      const secret = auth && view.find('secrets', view.get(nameKey('secrets', auth)) ?? '');
      if (secret) secrets.set(auth, { id: secret.id, data: secret.spec.Data });
    }
  }
  return secrets;
}
