// Orders with the challenge DNS-01.

import type { StateView } from '../../../manager/state/cluster-state.ts';
import type { ManagerContext } from '../../../manager/state/manager-context.ts';
import type { Labels } from '../../../protocol/docker/docker-api.ts';
import { invalidLabel } from '../../../protocol/http/manager-error.ts';
import { DNS_SETTINGS } from '../../../protocol/options/dns-settings.ts';
import { type AcmeClient, AcmeError, type AcmeSession } from '../../../protocol/pki/acme.ts';
import { httpProxyOf } from './proxy-lookup.ts';

/** Checks whether the CA validates a host by DNS-01. */
export function usesDns(view: StateView, _host: string): boolean {
  return httpProxyOf(view)?.spec.Labels?.[DNS_SETTINGS.DnsProvider.label] !== undefined;
}

/** @throws {ManagerError} INVALID unless the proxy's new labels allow orders by DNS-01 */
export function checkDnsSettings(_view: StateView, labels: Labels): void {
  const { label } = DNS_SETTINGS.DnsProvider;
  if (label in labels) throw invalidLabel(label, 'this version has no DNS-01');
}

/**
 * Returns the chain and key of a new certificate, in PEM.
 *
 * @throws {AcmeError} if the order fails
 */
export async function orderByDns(
  _term: ManagerContext,
  _client: AcmeClient,
  _session: AcmeSession,
  _host: string,
): Promise<string> {
  throw new AcmeError({ type: 'dnsJob', detail: 'this version has no DNS-01', outcome: 'refused' });
}
