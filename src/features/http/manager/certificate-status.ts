// State of each host's certificate, for `weft http ls`, the warnings and the metrics.

import { shortList } from '../../../core/phrases.ts';
import type { AcmeFailure } from '../../../manager/state/acme-records.ts';
import type { StateView } from '../../../manager/state/cluster-state.ts';
import { HTTP_PROXY_NAME } from '../../../protocol/options/http-routes.ts';
import { type AcmeSettings, acmeSettingsOf, certificateAt, dueAtMs } from './acme-schedule.ts';
import { hostCertificates, needsOrders, proxyNodes } from './host-certificates.ts';
import { isExpiring, OWN, ownProblem } from './own-certificates.ts';
import { httpProxyOf } from './proxy-lookup.ts';

const RETRY = 'then run "weft http enable"';

export interface CertificateStatus {
  readonly host: string;
  readonly source: 'acme' | 'secret' | 'none' | 'plain';
  readonly secret?: string;
  readonly expiresAtMs?: number;
  readonly isExpiring: boolean;
  /** Failed attempts in a row. */
  readonly failures: number;
  /** Sentences with the reason and the remedy. */
  readonly error?: string;
  readonly nextAttemptAtMs?: number;
}

type Orders = Pick<CertificateStatus, 'failures' | 'error' | 'nextAttemptAtMs'>;

/** Lists the routed hosts. */
export function certificateStatuses(view: StateView, nowMs: number): CertificateStatus[] {
  const settings = acmeSettingsOf(view);
  const isPlain = settings === undefined && httpProxyOf(view) !== undefined;
  const hasProxy = proxyNodes(view).length > 0;
  const chosen = hostCertificates(view, nowMs);
  return Array.from(chosen.byHost, ([host, used]) => {
    const isPlainHost = chosen.plainHosts.has(host);
    const isOrdered = settings !== undefined && needsOrders(view, chosen, host, nowMs);
    const orders = isOrdered ? ordersOf(view, host, settings, nowMs) : { failures: 0 };
    const isDue = (orders.nextAttemptAtMs ?? Number.POSITIVE_INFINITY) <= nowMs;
    const error =
      orders.error ??
      (isDue && !hasProxy
        ? `No task of the proxy runs, so no name can be validated: see "weft service ps ${HTTP_PROXY_NAME}".`
        : ownProblem(host, used, settings !== undefined && !isOrdered && !isPlainHost, nowMs));
    const absent = isPlain || isPlainHost ? 'plain' : 'none';
    return {
      host,
      source: used === undefined ? absent : used.secret === undefined ? 'acme' : 'secret',
      ...(used?.secret && { secret: used.secret }),
      ...(used && { expiresAtMs: used.notAfterMs }),
      isExpiring: used !== undefined && isExpiring(used, nowMs),
      ...orders,
      ...(error && { error }),
    };
  });
}

/** Describes the hosts whose certificates need an operator. */
export function certificateWarnings(view: StateView, nowMs: number): string[] {
  if (httpProxyOf(view) === undefined) return [];
  const all = certificateStatuses(view, nowMs);
  const groups = {
    'Cannot obtain a certificate for': all.filter(
      ({ failures, source, error }) => failures > 0 || (source === 'none' && error !== undefined),
    ),
    'A certificate expires soon or has expired, for': all.filter((one) => one.isExpiring),
  };
  return Object.entries(groups).flatMap(([text, statuses]) => {
    const hosts = statuses.map(({ host }) => host).sort();
    return hosts.length === 0 ? [] : `${text} ${shortList(hosts)}. For the remedy: weft http ls`;
  });
}

function ordersOf(view: StateView, host: string, settings: AcmeSettings, nowMs: number): Orders {
  const { directory, email } = settings;
  const record = certificateAt(view, host, directory);
  const { failure: own } = record;
  const dueMs = dueAtMs(record);
  const account = view.find('acme-accounts', directory);
  // A contact that the CA has not accepted would hold up the renewal.
  const isHeldUp = dueMs <= nowMs || account?.registered?.email !== email;
  const shared = isHeldUp ? account?.failure : undefined;
  const failure = shared ?? own;
  return {
    failures: (own?.count ?? 0) + (shared?.count ?? 0),
    ...(failure && { error: explain(failure, host, directory) }),
    nextAttemptAtMs: Math.max(nowMs, dueMs, own?.retryAtMs ?? 0, shared?.retryAtMs ?? 0),
  };
}

function explain({ type, detail }: AcmeFailure, host: string, directory: string): string {
  const dns = `The CA finds no address for ${host}: point its DNS records at the cluster, ${RETRY}`;
  const wrongServer = `Another server has answered the CA: point every A and AAAA record of ${host} at the cluster, ${RETRY}`;
  const contact = 'The CA refuses the contact: run "weft http enable" with another --email';
  const sentences = new Map(
    Object.entries({
      dns,
      connection: /resolve|no such host/.test(detail)
        ? dns
        : `The CA cannot reach port 80 of ${host}: check its A and AAAA records, firewalls and --from, ${RETRY}`,
      unauthorized: wrongServer,
      incorrectResponse: wrongServer,
      tls: wrongServer,
      caa: `A CAA record forbids this CA: allow it in the DNS of ${host}, ${RETRY}`,
      rejectedIdentifier: `The CA does not certify this name: use a public one, or ${OWN}`,
      rateLimited: `The CA's rate limit is reached: wait for the next attempt, or use ${OWN}`,
      invalidContact: contact,
      unsupportedContact: contact,
      externalAccountRequired: 'The CA needs an external account: choose another --acme-directory',
      unreachable: `The leader cannot reach ${directory}: check the managers' DNS and outgoing HTTPS, ${RETRY}`,
      untrusted: `The leader does not trust ${directory}: give its root to "weft http enable --acme-ca"`,
    }),
  );
  const other = `The CA has not issued the certificate: check ${directory}, ${RETRY}`;
  return `${sentences.get(type) ?? other}. Cause: ${detail.replace(/\.$/, '')}.`;
}
