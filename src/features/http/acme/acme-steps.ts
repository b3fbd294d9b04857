// Steps of ACME with the library acme-client. Only the ACME thread imports this module.

import { AsyncLocalStorage } from 'node:async_hooks';
import { createHash, generateKeyPairSync } from 'node:crypto';
import { Agent } from 'node:https';
import acme from 'acme-client';
import { errorText } from '../../../core/coded-error.ts';
import {
  type AcmeClient,
  AcmeError,
  type AcmeOrder,
  type AcmeProblem,
  type AcmeServer,
  type AcmeSession,
  type RenewalAdvice,
} from '../../../protocol/pki/acme.ts';
import { certificateId } from './certificate-id.ts';

const REQUEST_TIMEOUT_MS = 30_000;
const RESPONSE_BYTES_MAX = 1024 * 1024;
/** Limit of a CA's text, with room for a signed link that includes the longest host name. */
const DETAIL_CHARS_MAX = 1_500;
/** Maximum number of requests with which to search an account's orders. */
const SEARCH_REQUESTS_MAX = 200;
/** Maximum length of a common name (RFC 5280 appendix A). */
const COMMON_NAME_CHARS_MAX = 64;
/** Pattern of a challenge's token (section 8.3), which becomes a key of the proxy's map. */
const TOKEN = /^[\w-]{1,256}$/;
/** Codes with which OpenSSL and Node.js refuse a server's certificate. */
const UNTRUSTED = /CERT|SELF_SIGNED|UNABLE_TO_VERIFY|INVALID_CA/;
/** End of such an error, which advises a flag of Node.js that users cannot pass. */
const NODE_ADVICE = /;[^;]*--use-system-ca.*/;

/** State of one step. The library has one HTTP client for all accounts, and hides its responses. */
interface Step {
  readonly agent: Agent;
  /** Headers of the last response. */
  headers: Readonly<Record<string, unknown>>;
}

const steps = new AsyncLocalStorage<Step>();
/** Last session's client, which has read the directory. */
let last: { readonly id: string; readonly client: acme.Client; readonly agent: Agent } | undefined;

// The library's own interceptors sleep through Retry-After, which a new leader would not know of.
acme.axios.interceptors.request.clear();
acme.axios.interceptors.response.clear();
acme.axios.interceptors.request.use((config) => {
  if (URL.parse(config.url ?? '')?.protocol !== 'https:') {
    throw refusal({ detail: `the CA names ${config.url}, expected an https URL` }, 'refused');
  }
  return Object.assign(config, {
    httpsAgent: steps.getStore()?.agent,
    signal: AbortSignal.timeout(REQUEST_TIMEOUT_MS),
    maxContentLength: RESPONSE_BYTES_MAX,
    maxRedirects: 0,
    proxy: false,
  });
});
acme.axios.interceptors.response.use(
  (response) => {
    const { status, data, headers } = response;
    const step = steps.getStore();
    if (step !== undefined) step.headers = headers;
    // The library repeats a request with a fresh nonce.
    if (status < 300 || String(data?.type).endsWith(':badNonce')) return response;
    const type = status === 429 ? 'rateLimited' : data?.type;
    const detail = data?.detail ?? `status ${status} from ${response.config.url}`;
    const outcome = status === 429 || status >= 500 ? 'transient' : 'refused';
    throw refusal({ type, detail }, outcome, retryAfterMs());
  },
  (error: NodeJS.ErrnoException) => {
    if (error instanceof AcmeError) throw error;
    const { code = '', message } = error;
    const detail = code === 'ERR_CANCELED' ? 'no answer in time' : message || code;
    const type = UNTRUSTED.test(code) ? 'untrusted' : 'unreachable';
    throw refusal({ type, detail: detail.replace(NODE_ADVICE, '') }, 'transient');
  },
);

export const ACME_STEPS: AcmeClient = {
  async newKey() {
    const { privateKey, publicKey } = generateKeyPairSync('ec', { namedCurve: 'P-256' });
    const { crv, kty, x, y } = publicKey.export({ format: 'jwk' });
    const members = JSON.stringify({ crv, kty, x, y });
    return {
      key: privateKey.export({ type: 'pkcs8', format: 'pem' }).toString(),
      thumbprint: createHash('sha256').update(members).digest('base64url'),
    };
  },
  register: (session, email) =>
    withClient(session, async (client) => {
      const contact = email === undefined ? [] : [`mailto:${email}`];
      if (session.url !== undefined) await client.updateAccount({ contact });
      else await client.createAccount({ termsOfServiceAgreed: true, contact });
      return client.getAccountUrl();
    }),
  order: (session, host, replaced) =>
    withClient(session, async (client) => {
      const replaces = replaced && (await adviceUrl(session)) && certificateId(replaced);
      return createOrder(client, host, replaces);
    }),
  findOrder: (session, host) => withClient(session, (client) => findOrder(client, host)),
  advance: (session, order) => withClient(session, (client) => advance(client, order)),
  renewalAdvice: (server, pem) =>
    steps.run({ agent: agentFor(server), headers: {} }, () => renewalAdvice(server, pem)),
};

export function problemOf(error: unknown): AcmeProblem {
  const known = error instanceof AcmeError;
  return (known ? error : refusal({ detail: errorText(error) }, 'transient')).problem;
}

function withClient<T>(
  session: AcmeSession,
  work: (client: acme.Client) => Promise<T>,
): Promise<T> {
  const { directory, roots, key, url, binding } = session;
  const id = JSON.stringify([directory, roots, key, url]);
  // A registration changes its client.
  if (last?.id !== id || url === undefined) {
    const client = new acme.Client({
      directoryUrl: directory,
      accountKey: key,
      ...(url && { accountUrl: url }),
      ...(binding && { externalAccountBinding: binding }),
    });
    last = { id, client, agent: agentFor(session) };
  }
  return steps.run({ agent: last.agent, headers: {} }, work, last.client);
}

/** A kept connection that the CA closes would look like an outage. */
function agentFor({ roots }: AcmeServer): Agent {
  return new Agent({ keepAlive: false, ...(roots && { ca: roots }) });
}

async function createOrder(client: acme.Client, host: string, replaces?: string): Promise<string> {
  const request = { identifiers: [{ type: 'dns', value: host }], ...(replaces && { replaces }) };
  try {
    return (await client.createOrder(request)).url;
  } catch (error) {
    // Besides `alreadyReplaced`, CAs have several errors for a certificate that they have
    // forgotten, or that belongs to another account.
    const { type, retryAfterMs } = problemOf(error);
    const isUnrelated = ['rateLimited', 'unreachable', 'untrusted'].includes(type);
    if (!replaces || isUnrelated || retryAfterMs !== undefined) throw error;
    return createOrder(client, host);
  }
}

/** Reads a resource that needs no signature. */
async function readPublic(url: string) {
  return (await acme.axios.get(url, { validateStatus: null })).data;
}

async function adviceUrl({ directory }: AcmeServer): Promise<string | undefined> {
  const url: unknown = (await readPublic(directory))?.renewalInfo;
  return typeof url === 'string' ? url.replace(/\/$/, '') : undefined;
}

async function renewalAdvice(server: AcmeServer, pem: string): Promise<RenewalAdvice | undefined> {
  const id = certificateId(pem);
  const url = id && (await adviceUrl(server));
  if (!url) return undefined;
  const { suggestedWindow, explanationURL } = (await readPublic(`${url}/${id}`)) ?? {};
  const window = {
    startMs: Date.parse(suggestedWindow?.start),
    endMs: Date.parse(suggestedWindow?.end),
  };
  if (!(window.startMs < window.endMs)) {
    const detail = `the CA suggests ${JSON.stringify(suggestedWindow)}, expected a start before an end`;
    throw refusal({ detail }, 'refused');
  }
  const waitMs = retryAfterMs();
  return {
    window,
    ...(explanationURL && { explanation: printable(explanationURL) }),
    ...(waitMs && { retryAfterMs: waitMs }),
  };
}

/** Reads any resource (section 6.3). The library's `getOrder` needs only a URL. */
async function read<Resource = acme.Order>(client: acme.Client, url: string): Promise<Resource> {
  return (await client.getOrder({ url } as acme.Order)) as Resource;
}

async function advance(
  client: acme.Client,
  { host, url, key, isAsked, needsToken }: AcmeOrder,
): ReturnType<AcmeClient['advance']> {
  const order = await read(client, url);
  if (order.status === 'valid') return { chain: await client.getCertificate(order) };
  if (order.status === 'ready') {
    const subject = host.length <= COMMON_NAME_CHARS_MAX && { commonName: host };
    const [, request] = await acme.crypto.createCsr({ ...subject, altNames: [host] }, key);
    await client.finalizeOrder(order, request);
  } else if (order.status !== 'processing') {
    const [authorization] = await client.getAuthorizations(order).catch((error: unknown) => {
      // A CA forgets the authorizations of an expired order.
      if (order.status === 'pending' || problemOf(error).outcome === 'transient') throw error;
      return [];
    });
    const challenge = authorization?.challenges.find(({ type }) => type === 'http-01');
    if (challenge?.error !== undefined) throw refusal(challenge.error, 'invalid');
    if (order.status !== 'pending') {
      throw refusal(order.error ?? { detail: `the order is ${order.status}` }, 'refused');
    }
    if (authorization?.status === 'pending' && !isAsked) {
      if (challenge === undefined) throw refusal({ detail: 'it offers no HTTP-01' }, 'refused');
      if (needsToken) {
        if (TOKEN.test(challenge.token)) return { waitMs: 0, token: challenge.token };
        throw refusal({ detail: 'its token is invalid' }, 'refused');
      }
      await client.completeChallenge(challenge).catch((error: unknown) => {
        // An earlier leader's validation may run or have just ended. The next step sees its result.
        if (!['malformed', 'conflict'].includes(problemOf(error).type)) throw error;
      });
    }
  }
  return { waitMs: retryAfterMs() ?? 0 };
}

/** Let's Encrypt lists no orders, but answers a repeated request with the pending order. */
async function findOrder(client: acme.Client, host: string): Promise<string | undefined> {
  let page = (await read<{ orders?: string }>(client, client.getAccountUrl())).orders;
  const urls: string[] = [];
  try {
    let left = SEARCH_REQUESTS_MAX;
    for (; page !== undefined && left > SEARCH_REQUESTS_MAX / 2; left -= 1) {
      urls.push(...((await read<{ orders?: string[] }>(client, page)).orders ?? []));
      page = /<([^>]+)>\s*;\s*rel="?next/.exec(String(steps.getStore()?.headers.link))?.[1];
    }
    for (const url of urls.slice(-left).reverse()) {
      const { status, identifiers } = await read(client, url);
      const isOpen = status === 'pending' || status === 'ready';
      if (isOpen && identifiers.map(({ value }) => value).join() === host) return url;
    }
  } catch (error) {
    if (problemOf(error).outcome === 'transient') throw error;
  }
  return undefined;
}

/** Reads Retry-After of the last response, as seconds or as a date (RFC 9110 section 10.2.3). */
function retryAfterMs(): number | undefined {
  const text = String(steps.getStore()?.headers['retry-after']);
  const ms = /^\d+$/.test(text) ? Number(text) * 1_000 : Date.parse(text) - Date.now();
  return ms > 0 ? ms : undefined;
}

/** Cleans a CA's text, which reaches terminals. */
function printable(text: unknown): string {
  return String(text)
    .replaceAll(/[\p{C}\s]+/gu, ' ')
    .slice(0, DETAIL_CHARS_MAX);
}

/** Converts a problem document (RFC 7807). */
function refusal(
  { type, detail }: { readonly type?: unknown; readonly detail?: unknown },
  outcome: AcmeProblem['outcome'],
  retryAfterMs?: number,
): AcmeError {
  return new AcmeError({
    type: /(?:^|:)(\w{1,64})$/.exec(String(type ?? ''))?.[1] ?? 'other',
    detail: printable(detail ?? 'no details'),
    outcome,
    ...(retryAfterMs && { retryAfterMs }),
  });
}
