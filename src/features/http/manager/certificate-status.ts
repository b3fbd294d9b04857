// State of each host's certificate, for `weft http ls`, the warnings and the metrics.

import { shortList } from '../../../core/phrases.ts';
import { shellCommand } from '../../../core/shell-words.ts';
import type { AcmeFailure } from '../../../manager/state/acme-records.ts';
import type { StateView } from '../../../manager/state/cluster-state.ts';
import { HTTP_PROXY_NAME } from '../../../protocol/options/http-routes.ts';
import {
  type AcmeSettings,
  acmeSettingsOf,
  certificateAt,
  credibleFailure,
  dueAtMs,
} from './acme-schedule.ts';
import { usesDns } from './dns-orders.ts';
import { hostCertificates, needsOrders, proxyNodes } from './host-certificates.ts';
import { isExpiring, OWN, ownProblem } from './own-certificates.ts';
import { httpProxyOf } from './proxy-lookup.ts';

const NO_PROXY = `No task of the proxy runs, so no name can be validated: see "weft service ps ${HTTP_PROXY_NAME}".`;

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
  /** Present while the host needs a new certificate. `delayed` if `error` holds up its order. */
  readonly order?: 'pending' | 'delayed';
}

type Orders = Pick<CertificateStatus, 'failures' | 'error' | 'nextAttemptAtMs' | 'order'>;

/** Lists the routed hosts. */
export function certificateStatuses(view: StateView, nowMs: number): CertificateStatus[] {
  const settings = acmeSettingsOf(view);
  const isPlain = settings === undefined && httpProxyOf(view) !== undefined;
  const hasProxy = proxyNodes(view).length > 0;
  const chosen = hostCertificates(view, nowMs);
  return Array.from(chosen.byHost, ([host, used]) => {
    const isPlainHost = chosen.plainHosts.has(host);
    const isOrdered = settings !== undefined && needsOrders(view, chosen, host, nowMs);
    const orders = isOrdered ? ordersOf(view, host, settings, hasProxy, nowMs) : { failures: 0 };
    const takeover = used?.secret ? `ACME cannot take over from secret ${used.secret} yet. ` : '';
    const error = orders.error
      ? takeover + orders.error
      : ownProblem(host, used, settings !== undefined && !isOrdered && !isPlainHost, nowMs);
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

function ordersOf(
  view: StateView,
  host: string,
  settings: AcmeSettings,
  hasProxy: boolean,
  nowMs: number,
): Orders {
  const record = certificateAt(view, host, settings.directory);
  const own = credibleFailure(record.failure, nowMs);
  const dueMs = dueAtMs(record);
  const account = view.find('acme-accounts', settings.directory);
  // A contact that the CA has not accepted would hold up the renewal.
  const isHeldUp = dueMs <= nowMs || account?.registered?.email !== settings.email;
  const shared = isHeldUp ? credibleFailure(account?.failure, nowMs) : undefined;
  const failure = shared ?? own;
  const nextAttemptAtMs = Math.max(nowMs, dueMs, own?.retryAtMs ?? 0, shared?.retryAtMs ?? 0);
  const isByDns = usesDns(view, host);
  const lacksProxy = nextAttemptAtMs === nowMs && !hasProxy && !isByDns;
  const error = lacksProxy ? NO_PROXY : failure && explain(failure, host, settings, isByDns);
  return {
    failures: (own?.count ?? 0) + (shared?.count ?? 0),
    ...(error && { error }),
    nextAttemptAtMs,
    ...(dueMs <= nowMs && { order: lacksProxy || nextAttemptAtMs > nowMs ? 'delayed' : 'pending' }),
  };
}

function explain(
  { type, detail }: AcmeFailure,
  host: string,
  { directory, email }: AcmeSettings,
  isByDns: boolean,
): string {
  const renew = `then run "${shellCommand(['weft', 'http', 'renew', host])}"`;
  const enable = 'then run "weft http enable"';
  const noticed = 'which weft notices within a minute';
  const dns = `The CA finds no address for ${host}: point its DNS records at the cluster, ${noticed}`;
  const wrongServer = `Another server has answered the CA: point every A and AAAA record of ${host} at the cluster, ${noticed}`;
  const noRecord = `The CA does not find lego's TXT record: check that --dns-provider serves the public zone of ${host}, ${renew}`;
  const contact = `The CA refuses the contact ${email}: run "weft http enable --email" with an address at a domain of your own`;
  const sentences = new Map(
    Object.entries({
      dns,
      connection: /resolve|no such host/.test(detail)
        ? dns
        : `The CA cannot reach port 80 of ${host}: check its A and AAAA records, firewalls and --from, ${renew}`,
      unauthorized: wrongServer,
      incorrectResponse: wrongServer,
      tls: wrongServer,
      ...(isByDns && { dns: noRecord, unauthorized: noRecord, incorrectResponse: noRecord }),
      caa: `A CAA record forbids this CA: allow it in the DNS of ${host}, ${renew}`,
      rejectedIdentifier: `The CA does not certify this name: use a public one, or ${OWN}`,
      rateLimited: `The CA's rate limit is reached: wait for the next attempt, or use ${OWN}`,
      paused: `The CA has paused this name after many failed validations: fix its DNS records, open the CA's link, ${renew}`,
      slow: 'The CA is slow: wait for the next attempt, which resumes the order',
      invalidContact: contact,
      unsupportedContact: contact,
      externalAccountRequired:
        'The CA admits only its customers: run "weft http enable" with its --acme-eab-kid and --acme-eab-secret',
      binding:
        'The external account is of no use: run "weft http enable" with a valid --acme-eab-kid and --acme-eab-secret',
      dnsProvider: `lego has not validated ${host}: check --dns-provider, the variables in --dns-secret and the name's zone, ${renew}`,
      dnsJob: `lego cannot start: remove the cause, ${enable}`,
      unreachable: `The leader cannot reach ${directory}: check the managers' DNS and outgoing HTTPS, ${enable}`,
      untrusted: `The leader does not trust ${directory}: give its root to "weft http enable --acme-ca"`,
    }),
  );
  const other = `The CA has not issued the certificate: check ${directory}, ${renew}`;
  // A terminal would take a period for a part of the link.
  const end = /(?:\.|https?:\S+)$/.test(detail) ? '' : '.';
  return `${sentences.get(type) ?? other}. Cause: ${detail}${end}`;
}
