// Imitation of a CA's validation, which costs nothing of its limits.

import { Resolver } from 'node:dns/promises';
import { once } from 'node:events';
import { type IncomingMessage, request as plainRequest } from 'node:http';
import { request as tlsRequest } from 'node:https';
import { NAME_CHECK_TOKEN } from '../../../protocol/http-protocol.ts';
import type { NameCheck } from '../../../protocol/pki/acme.ts';

const PATH = `/.well-known/acme-challenge/${NAME_CHECK_TOKEN}`;
const DNS_TIMEOUT_MS = 1_000;
const HTTP_TIMEOUT_MS = 3_000;
const ADDRESSES_MAX = 8;
const REDIRECTS_MAX = 3;
const BODY_CHARS_MAX = 200;

export const checkName: NameCheck = async (host, thumbprint) => {
  const addresses = await addressesOf(host);
  const signal = AbortSignal.timeout(HTTP_TIMEOUT_MS);
  const bodies = await Promise.all(
    addresses.map((address) => fetchAnswer(host, address, signal).catch(() => undefined)),
  );
  // The leader may lack a route to some addresses, such as those of IPv6.
  const heard = bodies.filter((body) => body !== undefined);
  if (heard.length === 0) return { addresses, answer: 'none' };
  const isCluster = heard.every((body) => body.trimEnd() === `${NAME_CHECK_TOKEN}.${thumbprint}`);
  return { addresses, answer: isCluster ? 'cluster' : 'other' };
};

/** Prefers the zone's own servers, because a resolver keeps an old record for its whole TTL. */
async function addressesOf(host: string): Promise<string[]> {
  const system = new Resolver({ timeout: DNS_TIMEOUT_MS, tries: 2 });
  const servers = await nameServersOf(system, host);
  if (servers.length === 0) return lookUp(system, host);
  const zone = new Resolver({ timeout: DNS_TIMEOUT_MS, tries: 1 });
  zone.setServers(servers);
  const [addresses, [alias = host]] = await Promise.all([
    lookUp(zone, host),
    orNone(zone.resolveCname(host)),
  ]);
  return addresses.length > 0 ? addresses : lookUp(system, alias);
}

/** Returns the addresses of one server of the closest zone, which is no top-level domain. */
async function nameServersOf(system: Resolver, host: string): Promise<string[]> {
  const labels = host.split('.');
  const zones = labels.slice(0, -1).map((_, at) => labels.slice(at).join('.'));
  const found = await Promise.all(zones.map((zone) => orNone(system.resolveNs(zone))));
  // Servers of one zone may disagree for a while, so each check asks the same one.
  const [server] = found.find((names) => names.length > 0)?.sort() ?? [];
  return server === undefined ? [] : lookUp(system, server);
}

async function lookUp(resolver: Resolver, name: string): Promise<string[]> {
  const families = await Promise.all(
    [resolver.resolve4(name), resolver.resolve6(name)].map(orNone),
  );
  return families.flatMap((addresses) => addresses.sort().slice(0, ADDRESSES_MAX / 2));
}

function orNone(records: Promise<string[]>): Promise<string[]> {
  return records.catch(() => []);
}

/** Returns the answer to the challenge, or an empty text for a response that is none. */
async function fetchAnswer(host: string, first: string, signal: AbortSignal): Promise<string> {
  let url = new URL(`http://${host}${PATH}`);
  let address: string | undefined = first;
  for (let left = REDIRECTS_MAX; left >= 0 && address !== undefined; left -= 1) {
    const response = await get(url, address, signal);
    if (response.statusCode === 200) return startOf(response);
    response.destroy();
    const { location } = response.headers;
    const next = location === undefined ? null : URL.parse(location, url.href);
    // The owner of a name must not make the leader request any other URL.
    if (next?.pathname !== PATH || next.port !== '' || !/^https?:$/.test(next.protocol)) break;
    if (next.hostname !== url.hostname) [address] = await addressesOf(next.hostname);
    url = next;
  }
  return '';
}

/** Accepts any certificate, as a CA does, because the name may have none yet. */
async function get(url: URL, address: string, signal: AbortSignal): Promise<IncomingMessage> {
  const headers = { host: url.hostname, 'user-agent': 'weft' };
  const options = { host: address, path: PATH, headers, agent: false, signal };
  const request =
    url.protocol === 'https:'
      ? tlsRequest({ ...options, servername: url.hostname, rejectUnauthorized: false })
      : plainRequest(options);
  // A later error also ends the response.
  const [response] = await once(request.on('error', () => {}).end(), 'response');
  return response;
}

async function startOf(response: IncomingMessage): Promise<string> {
  let text = '';
  for await (const chunk of response) {
    text += chunk;
    if (text.length > BODY_CHARS_MAX) break;
  }
  return text;
}
