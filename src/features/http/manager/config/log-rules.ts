// The proxy's log: a line of JSON per request, on standard output.

import { isSet, lines } from './config-text.ts';

/** Maximum length of a client's text. Escapes make it at most six times as long. */
const TEXT_BYTES_MAX = 512;
const LINE_BYTES_MAX = 16_384;

/** Reasons for the responses that HAProxy itself makes after it has chosen a route, by status. */
const REASONS = {
  400: 'The client has left or has sent an invalid body',
  408: 'The client has not finished its request in time',
  502: 'The task has closed the connection or has sent an invalid response',
  503: 'No task has accepted the connection',
  504: 'The task has not answered in time',
};

/** Returns the rules that must see a request before any other changes or ends it. */
export function logRules(hasAccessLog: boolean): string {
  const text = (name: string, variable = name): string =>
    `"${name}":"%[var(txn.${variable}),bytes(0,${TEXT_BYTES_MAX}),json(utf8s),regsub(\\x5c/,/,g)]"`;
  const start = ['"time":"%[date,utime(%Y-%m-%dT%H:%M:%SZ)]"', '"client":"%ci"'];
  const request = [
    ...start,
    ...['method', 'host', 'path'].map((name) => text(name)),
    ...['"status":%ST', '"bytes":%B', '"ms":%Ta', '"state":"%ts"', text('reason')],
    ...(hasAccessLog ? [text('referer'), text('agent')] : []),
  ];
  const connection = [
    ...start,
    '"reason":"%[fc_err_str,regsub(^Success$,The request is invalid or too large)]"',
    '"tls":"%[ssl_fc_err_str]"',
  ];
  const scope = hasAccessLog
    ? `http-request set-var(txn.referer) req.fhdr(referer),field(1,?)
  http-request set-var(txn.agent) req.fhdr(user-agent)`
    : `option dontlog-normal
  http-response set-log-level silent`;
  return `log stdout len ${LINE_BYTES_MAX} format raw local0
  log-format '{${request.join()}}'
  error-log-format '{${connection.join()}}'
  # A load balancer's probe, or a browser's spare connection, sends nothing.
  option http-ignore-probes
  http-request set-var(txn.method) method
  ${scope}`;
}

/** Returns the rules that name the reason for a response that no task has sent. */
export function reasonRules(): string {
  const isOwn = `!${isSet('ms')} !${isSet('reason')}`;
  const rules = Object.entries(REASONS).map(
    ([status, text]) =>
      `http-after-response set-var(txn.reason) 'str("${text}")' if { status ${status} } ${isOwn}`,
  );
  return lines(rules);
}
