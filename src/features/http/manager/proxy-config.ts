// Configuration of HAProxy 2.6 and later. It is the same for all clusters and routes: the agents
// fill the map and the list of certificates through the socket.

import { GROUP_MAX, GROUP_MIN, GROUP_PORTS } from '../../../core/net/client-groups.ts';
import {
  FAILURE_RING,
  NO_ROUTE_ID,
  PROXY_ADDRESS_VARIABLE,
  PROXY_FILES,
  PROXY_PORTS,
  PROXY_SOCKET,
  ROUTE_TABLE,
} from '../../../protocol/http-protocol.ts';
import {
  LATENCY_BOUNDS_MS,
  ROUTE_COUNTERS,
  STATUS_CLASSES,
} from '../../../protocol/messages/request-counts.ts';

const HEALTH_PATH = '/.well-known/weft/health';
/** Rate of all routes of one proxy above which a service at rest gets reused connections. */
const REUSE_REQUESTS_PER_SECOND = 500;
/** Mean number of requests after which a reused connection ends, so that the mesh chooses again. */
const REUSE_REQUESTS_MEAN = 100;
/** Rate at which further connections of a route end, or a quiet route would stay with one task. */
const CHOICES_PER_SECOND = 5;
/** Room for about 2,500 failures between two reads of the agent. */
const FAILURE_RING_BYTES = 131_072;

/** Command of the proxy's tasks. HAProxy fails if it binds to IPv6 on a kernel without it. */
export const PROXY_COMMAND: readonly string[] = [
  'sh',
  '-c',
  `test -e /proc/net/if_inet6 && export HAS_IPV6=1; exec haproxy -db -f ${PROXY_FILES.config}`,
];

/** Content of the map and of the list at a task's start. */
export const EMPTY_FILE = '# The agent adds the entries through the socket.\n';

function page(status: number, text: string): string {
  return `status ${status} content-type text/plain string "${text}\\n"`;
}

function listeners(address: string, option: string): string {
  const tls = `ssl strict-sni crt-list ${PROXY_FILES.certificates} alpn h2,http/1.1`;
  return `bind ${address}:${PROXY_PORTS.http}${option}\n  bind ${address}:${PROXY_PORTS.https}${option} ${tls}`;
}

function groupServers(): string {
  const groups = Array.from({ length: GROUP_MAX - GROUP_MIN + 1 }, (_, at) => GROUP_MIN + at);
  const ports = (group: number): string =>
    `${group * GROUP_PORTS}-${(group + 1) * GROUP_PORTS - 1}`;
  return groups
    .map((one) => `server g${one} 0.0.0.0:0 source "$${PROXY_ADDRESS_VARIABLE}:${ports(one)}"`)
    .join('\n  ');
}

/** Returns rules that raise the counter of the first range that holds a value, and end their list. */
function counting(list: string, value: string, bounds: readonly number[], first: number): string {
  const tests = [...bounds.map((bound) => `{ ${value} -m int le ${bound} } `), ''];
  return tests
    .map((test, at) => `${list} allow if ${test}{ sc_inc_gpc(${first + at},0) -m found }`)
    .join('\n  ');
}

/** Returns the rules for responses. Only `http-after-response` also sees HAProxy's own. */
function responseRules(): string {
  return `http-response set-var(txn.ms) date(0,ms),sub(txn.start)
  http-response sc-set-gpt(0,0) sc_get_gpt(0,0),add(txn.ms) if { var(txn.ms) -m int gt 0 }
  ${counting('http-response', 'var(txn.ms)', LATENCY_BOUNDS_MS, STATUS_CLASSES.length)}
  http-after-response set-var-fmt(txn.failure) "%[var(txn.route),field(2,:)] %[bc_src_port] %[var(txn.start)] %[date(0,ms)]" if { status ge 500 }
  ${counting('http-after-response', 'status', [199, 299, 399, 499], 0)}

  # No request has the ring's level unless its service has a canary, and only failures are logged.
  log ring@${FAILURE_RING} format raw local0 emerg
  log-format %[var(txn.failure)]
  option dontlog-normal`;
}

export function proxyConfig(): string {
  const lookup = `map_beg(${PROXY_FILES.map})`;
  return `global
  stats socket abns@${PROXY_SOCKET} level admin
  fd-hard-limit 131072
  # The map is a tree and each condition has one pattern, so the cache costs more than it saves.
  tune.pattern.cache-size 0
  ssl-default-bind-options ssl-min-ver TLSv1.2

defaults
  mode http
  option idle-close-on-response
  # The request carries the last ACK of the handshake.
  option tcp-smart-connect
  # The routing mesh tries other tasks itself, and holds a connection for up to two minutes.
  retries 0
  timeout connect 125s
  timeout http-request 30s
  # A load balancer in front, which usually keeps an idle connection for 60 s, must close first.
  timeout http-keep-alive 2m
  timeout client 2m
  timeout client-fin 30s
  timeout server 1h
  timeout tunnel 1h
  http-error ${page(502, '502 The service did not answer')}
  http-error ${page(503, '503 The service is not available')}
  http-error ${page(504, '504 The service did not answer in time')}

frontend web
  ${listeners('0.0.0.0', '')}
.if defined(HAS_IPV6)
  ${listeners('::', ' v6only')}
.endif
  http-request return ${page(200, 'ok')} if { path ${HEALTH_PATH} }

  http-request set-var(txn.key) str(=thumbprint),${lookup} if { path_beg /.well-known/acme-challenge/ } { path_reg ^/[^/]+/[^/]+/[A-Za-z0-9_-]+$ }
  http-request return status 200 content-type text/plain lf-string "%[path,field(4,/)].%[var(txn.key)]" if { var(txn.key) -m found }

  # A Host header with a slash must not select a prefix.
  http-request set-var(txn.host) req.fhdr(host),field(1,:),rtrim(.),lower unless { req.fhdr(host) -m sub / }
  http-request set-var(txn.path) path
  http-request set-var(txn.route) var(txn.host),concat(,txn.path,/),${lookup} if { var(txn.host) -m found }
  http-request set-var(txn.route) var(txn.host),regsub(^[a-z0-9_-]+,*),concat(,txn.path,/),${lookup} if { var(txn.host) -m found } !{ var(txn.route) -m found }
  http-request track-sc0 str(${NO_ROUTE_ID}) table ${ROUTE_TABLE} unless { var(txn.route) -m beg vip: }
  http-request return ${page(404, '404 No service has this host name and path')} unless { var(txn.route) -m beg vip: }
  http-request track-sc0 var(txn.route),field(6,:) table ${ROUTE_TABLE}
  http-request redirect scheme https code 308 if !{ ssl_fc } { var(txn.route),field(5,:) -m str https }
  http-request return ${page(503, '503 This host name has no certificate yet')} if !{ ssl_fc } { var(txn.route),field(5,:) -m str none }

  http-request del-header forwarded
  http-request del-header x-forwarded- -m beg
  # CGI and its heirs do not distinguish these from the names with hyphens.
  http-request del-header ^x(_forwarded[_-]|-forwarded_|_real[_-]ip$|-real_ip$) -m reg
  http-request set-header x-real-ip %[src]
  http-request add-header x-forwarded-for %[src]
  http-request add-header x-forwarded-host %[req.fhdr(host)]
  http-request add-header x-forwarded-proto %[ssl_fc,iif(https,http)]
  http-request add-header x-forwarded-port %[ssl_fc,iif(443,80)]

  http-request set-var(txn.start) date(0,ms)
  http-request set-log-level emerg if { var(txn.route) -m end :canary }
  http-request set-dst var(txn.route),field(2,:)
  http-request set-dst-port var(txn.route),field(3,:)
  use_backend sticky if { var(txn.route),field(4,:) -m str sticky }
  # A client's first request takes no idle connection, so it must not leave one behind.
  use_backend reused if { var(txn.route),field(4,:) -m str reuse } { fe_req_rate gt ${REUSE_REQUESTS_PER_SECOND} } !{ http_first_req }
  default_backend single

  ${responseRules()}

${backends()}`;
}

function backends(): string {
  return `ring ${FAILURE_RING}
  format raw
  size ${FAILURE_RING_BYTES}

backend ${ROUTE_TABLE}
  stick-table type string len 16 size 100k store http_req_rate(1s),gpt(1),gpc(${ROUTE_COUNTERS})

# With one connection per request, the routing mesh balances requests.
backend single
  option http-server-close
  http-reuse never
  server vip 0.0.0.0:0

backend reused
  http-reuse safe
  # HAProxy ignores max-reuse for HTTP/1.
  http-request set-var(txn.rate) sc0_http_req_rate
  acl is-last rand(${REUSE_REQUESTS_MEAN}) eq 0
  acl is-last rand,mod(txn.rate) lt ${CHOICES_PER_SECOND}
  http-request set-header connection close if is-last !{ req.hdr(upgrade) -m found }
  # HAProxy sizes and purges idle connections per server. With one for all VIPs, a busy service
  # would keep those of a draining one open. The last byte of the VIP selects the server.
  use-server vip%[var(txn.route),field(2,:),field(4,.)] if TRUE
  server-template vip 0-255 0.0.0.0:0 pool-purge-delay 500ms

# The routing mesh recognizes a group of clients by the source port.
backend sticky
  option http-server-close
  http-reuse never
  balance source
  ${groupServers()}
`;
}
