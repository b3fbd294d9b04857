// Rules that find the visitor behind a CDN or a load balancer, and describe it to the tasks.

import { has, isSet, lines } from './config-text.ts';

/** Number of trusted proxies in a row that the search for the visitor passes. */
const HOPS_MAX = 4;
const FORWARDED_FOR = 'x-forwarded-for';

export function proxyProtocolRules(subnets: readonly string[]): string {
  if (subnets.length === 0) return '';
  return `${sourceList('sends-proxy-protocol', subnets)}
  tcp-request connection expect-proxy layer4 if sends-proxy-protocol`;
}

/**
 * Returns the rules that set `txn.scheme`, and make the visitor the request's source. The visitor is
 * the last address of X-Forwarded-For that is not trusted, because it can forge all earlier ones.
 */
export function visitorRules(trusted: readonly string[]): string {
  const scheme = 'http-request set-var(txn.scheme) ssl_fc,iif(https,http)';
  if (trusted.length === 0) return scheme;
  const hops = Array.from({ length: HOPS_MAX }, (_, at) => at + 1).map((hop) => {
    const isHop = `{ var(txn.hop) -m int eq ${hop} }`;
    // An entry that is no address must not pass for the trusted proxy.
    return `http-request set-var(txn.hop) int(${hop}) if is-trusted { req.hdr_cnt(${FORWARDED_FOR}) ge ${hop} }
  http-request set-src ipv4(0.0.0.0) if ${isHop}
  http-request set-src 'req.hdr(${FORWARDED_FOR},-${hop}),regsub("^[[]|](:[0-9]+)?$",,g),regsub("^([0-9.]+):[0-9]+$",\\1),regsub("^::ffff:([0-9]+[.])",\\1,i)' if ${isHop}`;
  });
  const claims = (names: string): string =>
    `${isSet('trusted')} { req.hdr(x-forwarded-proto,-1) -i ${names} }`;
  return `${scheme}
  ${sourceList('is-trusted', trusted)}
  http-request set-var(txn.trusted) bool(1) if is-trusted
  http-request set-var(txn.scheme) str(https) if ${claims('https wss')}
  http-request set-var(txn.scheme) str(http) if ${claims('http ws')}
  ${lines(hops)}`;
}

/** Returns the rules that replace the headers with which a client could pass for another. */
export function forwardingRules(hasTrusted: boolean): string {
  const unlessSent = (name: string): string =>
    hasTrusted ? ` unless { req.fhdr(${name}) -m found }` : '';
  const replaced = ['x-forwarded-for', 'x-forwarded-proto'].map(
    (name) => `http-request del-header ${name}`,
  );
  const foreign = hasTrusted
    ? `http-request del-header x-forwarded- -m beg unless ${isSet('trusted')}
  ${lines(replaced)}
  # A CDN passes on what the visitor has sent, and a task may choose its site or path by these.
  http-request del-header ^x-forwarded-(host|prefix|uri)$ -m reg if ${has('guarded')}`
    : 'http-request del-header x-forwarded- -m beg';
  return `http-request del-header forwarded
  ${foreign}
  # CGI and its heirs do not distinguish these from the names with hyphens.
  http-request del-header ^x(_forwarded[_-]|-forwarded_|_real[_-]ip$|-real_ip$) -m reg
  http-request del-header ^x[_-](original|rewrite)[_-]ur[il]$ -m reg if ${has('guarded')}
  http-request set-header x-real-ip %[src]
  http-request add-header x-forwarded-for %[src]
  http-request add-header x-forwarded-host %[req.fhdr(host)]${unlessSent('x-forwarded-host')}
  http-request add-header x-forwarded-proto %[var(txn.scheme)]
  http-request add-header x-forwarded-port %[var(txn.scheme),length,sub(4),iif(443,80)]${unlessSent('x-forwarded-port')}`;
}

function sourceList(name: string, subnets: readonly string[]): string {
  return lines(subnets.map((subnet) => `acl ${name} src ${subnet}`));
}
