// External account binding (RFC 8555 section 7.3.4), with which a CA admits only its customers.

import type { StateView } from '../../../manager/state/cluster-state.ts';
import { secretNamed } from '../../../manager/state/lookup.ts';
import { invalid } from '../../../protocol/http/manager-error.ts';
import type { HttpSettings } from '../../../protocol/messages/http-messages.ts';
import { NO_SETTING } from '../../../protocol/options/proxy-setting.ts';
import { AcmeError, type AcmeSession } from '../../../protocol/pki/acme.ts';
import { type AcmeSettings, acmeSettingsOf } from './acme-schedule.ts';

/** Pattern of at least 128 bits in base64url. Some CAs show the key in plain base64. */
const HMAC_KEY = /^[\w+/-]{22,}={0,2}$/;

/** @throws {AcmeError} if the settings name a binding that is of no use. No message quotes the key. */
export function bindingOf(
  view: StateView,
  { eabKid: kid, eabSecret }: AcmeSettings,
): Pick<AcmeSession, 'binding'> {
  if (kid === undefined && eabSecret === undefined) return {};
  const refusal = (detail: string) =>
    new AcmeError({ type: 'binding', detail, outcome: 'refused' });
  if (kid === undefined || eabSecret === undefined) {
    throw refusal('expected both --acme-eab-kid and --acme-eab-secret, or neither');
  }
  const secret = secretNamed(view, eabSecret);
  if (secret === undefined) throw refusal(`there is no secret ${eabSecret}`);
  const hmacKey = atob(secret.spec.Data).trim();
  if (HMAC_KEY.test(hmacKey)) return { binding: { kid, hmacKey } };
  throw refusal(`expected only the HMAC key in secret ${eabSecret}, in base64url`);
}

/** Removes the binding if the request changes the CA, unless the request names a new one. */
export function withoutOldBinding(view: StateView, request: HttpSettings): HttpSettings {
  const { directory } = acmeSettingsOf(view) ?? {};
  if (directory === undefined || (request.AcmeDirectory ?? directory) === directory) return request;
  return { AcmeEabKid: NO_SETTING, AcmeEabSecret: NO_SETTING, ...request };
}

/**
 * Checks the stored settings after `request`. A registered account needs its secret no longer.
 *
 * @throws {ManagerError} INVALID for half a pair, or a secret without a key
 */
export function checkBinding(view: StateView, request: HttpSettings): void {
  const settings = acmeSettingsOf(view);
  if (settings === undefined) return;
  const isGiven = (request.AcmeEabKid ?? request.AcmeEabSecret) !== undefined;
  if (!isGiven && view.find('acme-accounts', settings.directory)?.registered) return;
  try {
    bindingOf(view, settings);
  } catch (error) {
    if (!(error instanceof AcmeError)) throw error;
    const field = settings.eabKid === undefined ? 'AcmeEabKid' : 'AcmeEabSecret';
    throw invalid(`Cannot bind an external account: ${error.message}`, field, error);
  }
}
