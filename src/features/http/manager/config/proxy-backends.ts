// Backends of the proxy. Each server is whatever VIP and port the request's route names.

import { GROUP_MAX, GROUP_MIN, GROUP_PORTS } from '../../../../core/net/client-groups.ts';
import { PROXY_ADDRESS_VARIABLE } from '../../../../protocol/http-protocol.ts';
import { backendSuffix } from '../../../../protocol/http-route-map.ts';
import { type RouteOptions, TASK_SCHEMES } from '../../../../protocol/options/route-options.ts';
import { lines } from './config-text.ts';

/** Mean number of requests after which a reused connection ends, so that the mesh chooses again. */
const REUSE_REQUESTS_MEAN = 100;
/** Rate at which further connections of a route end, or a quiet route would stay with one task. */
const CHOICES_PER_SECOND = 5;
/** Starts of the media types that are worth compressing. Event streams must not wait for a block. */
const COMPRESSED_TYPES = [
  ...['html', 'plain', 'css', 'csv', 'javascript', 'markdown', 'xml'].map((one) => `text/${one}`),
  ...['javascript', 'json', 'ld+json', 'manifest+json', 'wasm'].map((one) => `application/${one}`),
  ...['xml', 'atom+xml', 'rss+xml', 'xhtml+xml'].map((one) => `application/${one}`),
  'image/svg+xml',
];
/** Settings of the servers, by scheme. */
const SERVER_SETTINGS = {
  https: 'ssl verify none alpn h2,http/1.1 sni var(txn.host) pool-max-conn 0 max-reuse 0',
  h2c: 'proto h2 pool-max-conn 0 max-reuse 0',
};

export function backends(): string {
  const variants = [{}, ...TASK_SCHEMES.map((scheme) => ({ scheme }))].flatMap(
    (one): RouteOptions[] => [one, { ...one, compress: true }],
  );
  const reusable = variants.filter(({ scheme }) => scheme === undefined);
  return [...variants.flatMap((one) => [single(one), sticky(one)]), ...reusable.map(reused)].join(
    '\n\n',
  );
}

function head(name: string, options: RouteOptions): string {
  const { scheme, compress } = options;
  return lines([
    `backend ${name}${backendSuffix(options)}`,
    ...(compress
      ? ['compression algo gzip', `compression type ${COMPRESSED_TYPES.join(' ')}`]
      : []),
    ...(scheme ? [`default-server ${SERVER_SETTINGS[scheme]}`] : []),
  ]);
}

/** `never` would keep an idle connection of HTTP/2 for its client. The servers' settings forbid reuse. */
function closing({ scheme }: RouteOptions): string {
  return `option http-server-close
  http-reuse ${scheme ? 'safe' : 'never'}`;
}

/** With one connection per request, the routing mesh balances requests. */
function single(options: RouteOptions): string {
  return `${head('single', options)}
  ${closing(options)}
  server vip 0.0.0.0:0`;
}

/** The routing mesh recognizes a group of clients by the source port. */
function sticky(options: RouteOptions): string {
  const groups = Array.from({ length: GROUP_MAX - GROUP_MIN + 1 }, (_, at) => GROUP_MIN + at);
  const servers = groups.map((group) => {
    const ports = `${group * GROUP_PORTS}-${(group + 1) * GROUP_PORTS - 1}`;
    return `server g${group} 0.0.0.0:0 source "$${PROXY_ADDRESS_VARIABLE}:${ports}"`;
  });
  return `${head('sticky', options)}
  ${closing(options)}
  balance source
  ${lines(servers)}`;
}

function reused(options: RouteOptions): string {
  return `${head('reused', options)}
  http-reuse safe
  # HAProxy ignores max-reuse for HTTP/1.
  http-request set-var(txn.rate) sc0_http_req_rate
  acl is-last rand(${REUSE_REQUESTS_MEAN}) eq 0
  acl is-last rand,mod(txn.rate) lt ${CHOICES_PER_SECOND}
  http-request set-header connection close if is-last !{ req.hdr(upgrade) -m found }
  # HAProxy sizes and purges idle connections per server. With one for all VIPs, a busy service
  # would keep those of a draining one open. The last byte of the VIP selects the server.
  use-server vip%[var(txn.route),field(2,:),field(4,.)] if TRUE
  server-template vip 0-255 0.0.0.0:0 pool-purge-delay 500ms`;
}
