// Rules for the options of routes. A route's flags say which apply, and the map has their values.

import {
  headerLetter,
  NO_OWNER,
  PATH_FOLDINGS,
  REMOVAL,
} from '../../../../protocol/http-route-map.ts';
import { ROUTE_HEADERS } from '../../../../protocol/options/route-options.ts';
import { has, isSet, LOOKUP, lines, optionOf, refuse } from './config-text.ts';

/** Fetches of the host names whose routes a request may take, in the order of their precedence. */
export const HOST_KEYS = ['var(txn.host)', 'var(txn.host),regsub(^[a-z0-9_-]+,*)', 'str(*)'];

/**
 * Returns the rules that keep a request from a protected path by way of an open route to the same
 * service. Tasks read odd spellings in many ways, so the proxy refuses those without a safe reading.
 */
export function spellingRules(): string {
  const foldings = PATH_FOLDINGS.map(([pattern, text]) => `regsub("${pattern}","${text}",g)`);
  const owners = HOST_KEYS.map((host) => {
    const condition = `${has('spelling')} !${isSet('owner')}`;
    return `http-request set-var(txn.name) ${host},concat(,txn.folded),hex if ${condition}
  http-request set-var(txn.owner) var(txn.options),field(1,=),concat(:owner:,txn.name),${LOOKUP} if ${condition}`;
  });
  return `http-request set-var(txn.decoded) path,url_dec if ${has('spelling')}
  acl is-odd url -m reg -i '^([^/h]|h[^t]|ht[^t]|htt[^p]|http[^s:]|https[^:])'
  # Backslashes, control characters, overlong UTF-8, and a parameter that hides a slash.
  acl is-odd path -m reg -i '[^!-~]|[\\\\]|%(5c|[01][0-9a-f]|7f|c[01]|e0%[89]|f0%8)|;[^/]*%2f'
  # Escapes that a second decoding would resolve, and segments of dots.
  acl is-odd var(txn.decoded) -m reg -i '%([0-9a-f]{2}|u[0-9a-f]{4})|/ *[.][. ]*([;?#/]|$)'
  ${refuse(400, 'The path is ambiguous', `${has('spelling')} is-odd || ${has('spelling')} !${isSet('decoded')}`)}
  http-request set-var(txn.folded) 'var(txn.decoded),lower,concat(/),${foldings.join()}' if ${has('spelling')}
  ${lines(owners)}
  ${refuse(403, 'The path is another spelling of a protected one', `${has('spelling')} !{ var(txn.owner) -m str ${NO_OWNER} } !{ var(txn.route),field(6,:),strcmp(txn.owner) eq 0 }`)}`;
}

/** Returns the rules for the host name of a service with a protected route, and for `from`. */
export function addressRules(): string {
  const oddHost = `${has('guarded')} !{ req.fhdr(host) -m reg -i '^([a-z0-9_.-]+|[[][0-9a-f:.]+])(:[0-9]*)?$' }`;
  return `${refuse(400, 'The host name is invalid', oddHost)}
  http-request set-var(txn.digits) src,hex if ${has('from')}
  http-request set-var(txn.client) var(txn.digits),length,concat(:,txn.digits) if ${has('from')}
  ${refuse(403, 'This address may not use the route', `${has('from')} !{ ${optionOf('from', 'txn.client')} -m str 1 }`)}`;
}

/** Returns the rules of basic authentication. Only digests are compared, which hides the timing. */
export function passwordRules(): string {
  const header = 'req.fhdr(authorization)';
  const challenge = ` hdr www-authenticate 'Basic realm="%[var(txn.host),regsub([^a-z0-9.-],,g)]", charset="UTF-8"'`;
  const isRefused = `${has('auth')} !{ ${optionOf('auth', 'txn.digest')} -m found }`;
  return `http-request set-var(txn.digest) '${header},word(2," "),b64dec,sha2(256),hex' if ${has('auth')} { req.fhdr_cnt(authorization) eq 1 } { ${header} -i -m beg 'basic ' }
  ${refuse(401, 'The route needs a user name and a password', isRefused, challenge)}`;
}

/** Returns the rules that strip a prefix and redirect. */
export function pathRules(): string {
  const redirect = `http-request redirect prefix %[${optionOf('redirect')}]`;
  return `http-request set-var(txn.prefix) ${optionOf('prefix')} if ${has('strip')}
  http-request set-header x-forwarded-prefix %[var(txn.prefix)] if ${has('strip')}
  # HAProxy 2.6 cannot cut at a variable length. No prefix has a bar.
  http-request set-path %[var(txn.prefix)]|%[path] if ${has('strip')}
  http-request replace-path '^([^|]*)[|]\\1/*(.*)' '/\\2' if ${has('strip')}
  ${redirect} code 307 if ${has('temporary')}
  ${redirect} code 308 if ${has('redirect')}`;
}

/** Returns the rules that set the headers in `txn.headers`, also in the proxy's own responses. */
export function headerRules(): string {
  const isListed = (letter: string): string => `{ var(txn.headers) -m sub ${letter} }`;
  const settings = ROUTE_HEADERS.map((name, at) => {
    const value = `var(txn.options),concat(header:${headerLetter(at)}),${LOOKUP}`;
    return `http-after-response set-header ${name} %[${value}] if ${isListed(headerLetter(at))}`;
  });
  const removals = ROUTE_HEADERS.map(
    (name, at) =>
      `http-after-response del-header ${name} if ${isListed(REMOVAL + headerLetter(at))}`,
  );
  return lines([...settings, `http-after-response allow unless ${isListed(REMOVAL)}`, ...removals]);
}
