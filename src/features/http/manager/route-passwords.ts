import { shortList } from '../../../core/phrases.ts';
import { isTemplate } from '../../../manager/spec/content-spec.ts';
import type { StateView } from '../../../manager/state/cluster-state.ts';
import { secretNamed } from '../../../manager/state/lookup.ts';
import type { SecretChange } from '../../../manager/state/part-rules.ts';
import { invalidLabel } from '../../../protocol/http/manager-error.ts';
import {
  HTTP_OPTION,
  HTTP_WARNING,
  type HttpRoute,
  routeName,
} from '../../../protocol/options/http-routes.ts';
import { parseCredentials } from '../../../protocol/route-credentials.ts';
import type { ContentAssignment } from '../../../protocol/session-protocol.ts';
import { ROUTED_SERVICES } from './host-certificates.ts';

/** Returns the existing secrets of the routes' option `auth`, by name. */
export function authSecretsOf(view: StateView): ReadonlyMap<string, ContentAssignment> {
  const secrets = new Map<string, ContentAssignment>();
  for (const { routes = [] } of view.select(ROUTED_SERVICES)) {
    for (const { auth } of routes) {
      const secret = auth && secretNamed(view, auth);
      if (secret) secrets.set(auth, { id: secret.id, data: secret.spec.Data });
    }
  }
  return secrets;
}

/** @throws {ManagerError} INVALID unless the secret has users and their passwords */
export function checkAuthSecret(view: StateView, name: string): void {
  const refusal = (reason: string) =>
    invalidLabel(HTTP_OPTION.label, `Cannot use auth=${name}: ${reason}`);
  const secret = secretNamed(view, name);
  if (secret === undefined)
    throw refusal('there is no such secret, expected one with lines USER:PASSWORD');
  if (isTemplate(secret.spec)) throw refusal('the secret is a template, expected plain lines');
  try {
    parseCredentials(Uint8Array.fromBase64(secret.spec.Data));
  } catch (error) {
    throw error instanceof RangeError ? refusal(error.message) : error;
  }
}

/** Warns of a removed secret that routes name. */
export function authSecretChanged(view: StateView, { before, after }: SecretChange): string[] {
  if (before === undefined || after !== undefined) return [];
  const routes = lockedRoutes(view).filter(({ auth }) => auth === before.spec.Name);
  if (routes.length === 0) return [];
  return [
    `${HTTP_WARNING}nobody may use ${shortList(routes.map(routeName))} until secret ${before.spec.Name} exists again`,
  ];
}

export function passwordProblems(view: StateView): string[] {
  return Array.from(
    Map.groupBy(lockedRoutes(view), ({ auth }) => auth),
    ([name, routes]) =>
      `Nobody may use ${shortList(routes.map(routeName))}, because secret ${name} is gone: create it again`,
  );
}

function lockedRoutes(view: StateView): HttpRoute[] {
  return [...view.select(ROUTED_SERVICES)]
    .flatMap(({ routes = [] }) => routes)
    .filter(({ auth }) => auth !== undefined && secretNamed(view, auth) === undefined);
}
