// Configuration of HAProxy 2.6 and later. It is the same for all routes: the agents fill the map and
// the list of certificates through the socket.

import type { Labels } from '../../../../protocol/docker/docker-api.ts';
import {
  FAILURE_RING,
  NO_ROUTE_ID,
  PROXY_FILES,
  PROXY_PORTS,
  PROXY_SOCKET,
  ROUTE_TABLE,
} from '../../../../protocol/http-protocol.ts';
import { ROUTE_KINDS } from '../../../../protocol/http-route-map.ts';
import {
  LATENCY_BOUNDS_MS,
  ROUTE_COUNTERS,
  STATUS_CLASSES,
} from '../../../../protocol/messages/request-counts.ts';
import { CHALLENGE_PREFIX } from '../../../../protocol/options/http-routes.ts';
import { CONFIG_SETTINGS } from '../../../../protocol/options/proxy-settings.ts';
import { has, isSet, LOOKUP, lines, optionOf, page, refuse } from './config-text.ts';
import { logRules, reasonRules } from './log-rules.ts';
import {
  addressRules,
  HOST_KEYS,
  headerRules,
  passwordRules,
  pathRules,
  spellingRules,
} from './option-rules.ts';
import { backends } from './proxy-backends.ts';
import { forwardingRules, proxyProtocolRules, visitorRules } from './visitor-rules.ts';

const HEALTH_PATH = '/.well-known/weft/health';
/** Rate of all routes of one proxy above which a service at rest gets reused connections. */
const REUSE_REQUESTS_PER_SECOND = 500;
/** Room for about 2,500 failures between two reads of the agent. */
const FAILURE_RING_BYTES = 196_608;
/** Size of a buffer, which must hold all headers of a message. */
const BUFFER_BYTES = 65_536;
const HEADERS_MAX = 512;
const DESCRIPTORS_MAX = 131_072;
const FIRST_ERROR_CLASS = STATUS_CLASSES.indexOf('4xx');
/** Idle time of a client's connection. A device in front must close first: Cloudflare does at 15 min. */
const CLIENT_IDLE_MINUTES = 16;
const HEADERS_TIMEOUT_SECONDS = 30;
/** Time for which a task's response, or a WebSocket, may be silent. */
const SILENCE_HOURS = 1;

/** Command of the proxy's tasks. HAProxy fails if it binds to IPv6 on a kernel without it. */
export const PROXY_COMMAND: readonly string[] = [
  'sh',
  '-c',
  `test -e /proc/net/if_inet6 && export HAS_IPV6=1; exec haproxy -db -f ${PROXY_FILES.config}`,
];

/** Content of the map and of the list at a task's start. */
export const EMPTY_FILE = '# The agent adds the entries through the socket.\n';

/** @param labels - Labels of the proxy's service, with valid settings. */
export function proxyConfig(labels: Labels = {}): string {
  const { TrustedProxies, ProxyProtocol, AccessLog } = CONFIG_SETTINGS;
  const [trusted = [], balancers = []] = [TrustedProxies, ProxyProtocol].map(({ label, parse }) =>
    parse(labels[label] ?? ''),
  );
  return `${settings()}

frontend web
  ${listeners('0.0.0.0', '')}
.if defined(HAS_IPV6)
  ${listeners('::', ' v6only')}
.endif
  ${proxyProtocolRules(balancers)}
  ${logRules(labels[AccessLog.label] === 'on')}
  ${visitorRules(trusted)}

  ${routeRules()}

  ${addressRules()}
  ${schemeRules()}
  ${forwardingRules(trusted.length > 0)}
  ${destinationRules()}

  # Each rule costs time, even if it does not apply.
  http-request allow unless ${has('spelling', 'auth', 'redirect', 'strip')}
  ${spellingRules()}
  ${passwordRules()}
  ${pathRules()}

  ${backendRules()}

  ${responseRules()}

${backends()}
`;
}

function settings(): string {
  return `global
  stats socket abns@${PROXY_SOCKET} level admin
  fd-hard-limit ${DESCRIPTORS_MAX}
  # The map is a tree and each condition has one pattern, so the cache costs more than it saves.
  tune.pattern.cache-size 0
  tune.bufsize ${BUFFER_BYTES}
  tune.http.maxhdr ${HEADERS_MAX}
  ssl-default-bind-options ssl-min-ver TLSv1.2

ring ${FAILURE_RING}
  format raw
  size ${FAILURE_RING_BYTES}

defaults
  mode http
  option idle-close-on-response
  # A request ends at the task when its client leaves.
  option abortonclose
  # The request carries the last ACK of the handshake.
  option tcp-smart-connect
  # The routing mesh tries other tasks itself, and holds a connection for up to two minutes.
  retries 0
  timeout connect 125s
  timeout http-request ${HEADERS_TIMEOUT_SECONDS}s
  timeout http-keep-alive ${CLIENT_IDLE_MINUTES}m
  timeout client ${CLIENT_IDLE_MINUTES}m
  timeout client-fin 30s
  timeout server ${SILENCE_HOURS}h
  timeout tunnel ${SILENCE_HOURS}h
  http-error ${page(502, 'The service did not answer')}
  http-error ${page(503, 'The service is not available')}
  http-error ${page(504, 'The service did not answer in time')}

backend ${ROUTE_TABLE}
  stick-table type string len 16 size 100k store http_req_rate(1s),gpt(1),gpc(${ROUTE_COUNTERS})`;
}

/** The first certificate serves a client that names no host, or one without a certificate. */
function listeners(address: string, option: string): string {
  const tls = `ssl crt ${PROXY_FILES.fallback} crt-list ${PROXY_FILES.certificates} alpn h2,http/1.1`;
  return `bind ${address}:${PROXY_PORTS.http}${option}\n  bind ${address}:${PROXY_PORTS.https}${option} ${tls}`;
}

/** Returns the rules that find the request's route, or answer it without one. */
function routeRules(): string {
  const lookups = HOST_KEYS.map(
    (host) =>
      `http-request set-var(txn.route) ${host},concat(,txn.path,/),${LOOKUP} if !${isSet('route')} ${isSet('host')}`,
  );
  const kinds = Object.values(ROUTE_KINDS).map((kind) => `${kind}:`);
  return `# A Host header with a slash must not select a prefix.
  http-request set-var(txn.host) req.fhdr(host),field(1,:),rtrim(.),lower unless { req.fhdr(host) -m sub / }
  http-request set-var(txn.path) path
  http-request return status 200 content-type text/plain string "ok\\n" if { path ${HEALTH_PATH} }
  ${lines(lookups)}
  acl is-routed var(txn.route) -m beg ${kinds.join(' ')}
  http-request set-var(txn.flags) var(txn.route),field(7,:) if { var(txn.route) -m sub :+ }

  http-request set-var(txn.key) str(=thumbprint),${LOOKUP} if { path_beg ${CHALLENGE_PREFIX}/ } { path_reg ^/[^/]+/[^/]+/[A-Za-z0-9_-]+$ }
  http-request set-var(txn.token) path,field(4,/) if ${isSet('key')}
  http-request return status 200 content-type text/plain lf-string "%[var(txn.token)].%[var(txn.key)]" if ${isSet('key')} !${has('challenge')} || ${isSet('key')} { str(=token:),concat(,txn.token,:),${LOOKUP} -m found }

  http-request track-sc0 str(${NO_ROUTE_ID}) table ${ROUTE_TABLE} unless is-routed
  ${refuse(404, 'No service has this host name and path', '!is-routed')}
  http-request track-sc0 var(txn.route),field(6,:) table ${ROUTE_TABLE}
  http-request set-var(txn.options) var(txn.route),field(9,:),concat(:) if ${isSet('flags')}
  http-request set-var(txn.backend) var(txn.route),field(8,:) if ${isSet('flags')}
  http-request set-var(txn.headers) ${optionOf('headers')} if ${has('headers')}`;
}

/** Returns the rules for a visitor without TLS. */
function schemeRules(): string {
  const needs = (scheme: string): string =>
    `{ var(txn.scheme) -m str http } { var(txn.route),field(5,:) -m str ${scheme} }`;
  return `http-request redirect prefix https://%[var(txn.host)] code 308 if ${needs('https')}
  ${refuse(503, 'This host name has no certificate yet', needs('none'))}`;
}

function destinationRules(): string {
  return `http-request set-var(txn.start) date(0,ms)
  http-request set-dst var(txn.route),field(2,:)
  http-request set-dst-port var(txn.route),field(3,:)`;
}

/** Returns the choice of a backend. HAProxy warns of each `http-request` rule that follows it. */
function backendRules(): string {
  const uses = (connections: string): string =>
    `{ var(txn.route),field(4,:) -m str ${connections} }`;
  return `use_backend sticky%[var(txn.backend)] if ${uses('sticky')}
  # A client's first request takes no idle connection, so it must not leave one behind.
  use_backend reused%[var(txn.backend)] if ${uses('reuse')} { fe_req_rate gt ${REUSE_REQUESTS_PER_SECOND} } !{ http_first_req }
  use_backend single%[var(txn.backend)]`;
}

/** Returns the rules for responses. Only `http-after-response` also sees HAProxy's own. */
function responseRules(): string {
  const count = (index: number): string => `{ sc_inc_gpc(${index},0) -m found }`;
  const latencies = [...LATENCY_BOUNDS_MS.map((ms) => `{ var(txn.ms) -m int le ${ms} } `), ''].map(
    (test, at) => `http-response allow if ${test}${count(STATUS_CLASSES.length + at)}`,
  );
  const classes = [':199', '200:299', '300:399', '400:499', '500:'].map(
    (range, at) =>
      `http-after-response allow if { status ${range} } ${count(at)} !${isSet('headers')}`,
  );
  const isFailure = '{ status ge 500 } { var(txn.route) -m end :canary }';
  return `http-response set-var(txn.ms) date(0,ms),sub(txn.start)
  http-response sc-set-gpt(0,0) sc_get_gpt(0,0),add(txn.ms) if { var(txn.ms) -m int gt 0 }
  # The last condition counts, and "allow" skips the remaining rules.
  ${lines(latencies)}
  ${lines(classes.slice(0, FIRST_ERROR_CLASS))}
  ${reasonRules()}
  http-after-response set-var-fmt(txn.failure) "%[var(txn.route),field(2,:)] %[bc_src_port] %[var(txn.start)] %[date(0,ms)]" if ${isFailure}
  # The converter is the only way into a ring besides the log, which has one format.
  http-after-response set-var(txn.failure) var(txn.failure),debug(failure,${FAILURE_RING}) if ${isSet('failure')}
  ${lines(classes.slice(FIRST_ERROR_CLASS))}
  ${headerRules()}`;
}
