// Debian's pebble as the CA of a lab, with pebble-challtestsrv as its DNS.
import { createSocket, type RemoteInfo, type Socket } from 'node:dgram';
import { getServers } from 'node:dns';
import { once } from 'node:events';
import { writeFileSync } from 'node:fs';
import type { IncomingMessage, ServerResponse } from 'node:http';
import { createServer } from 'node:https';
import { isIP } from 'node:net';
import { join } from 'node:path';
import { buffer } from 'node:stream/consumers';
import type { Test } from 'tap';
import type { Lab, LabHost } from '../lab/lab.ts';
import { inNetns } from '../lab/own-netns.ts';
import { SITE_ROOT, siteCertificate } from './site-certificates.ts';
import { SiteClient } from './site-client.ts';

const ACME = 'https://pebble.test:14000';
const MANAGEMENT = 'https://pebble.test:15000';
const DNS_MANAGEMENT = 'http://pebble.test:8055';
const DNS_PORT = 8053;
const ADVICE_PATH = '/advice/';

export interface PebbleOptions {
  /** IPv4 address to which every name resolves. */
  readonly address: string;
  readonly validitySeconds?: number;
  /** HMAC keys by their IDs, of which a new account needs one. */
  readonly externalAccounts?: Readonly<Record<string, string>>;
}

/** CA on its own host. Its requests pass through the test's process, which counts the orders. */
export class Pebble {
  /** Host name of each order that pebble has created. */
  readonly orders: string[] = [];
  /** Window of all renewals (RFC 9773), which Debian's pebble lacks. Without it, the CA has none. */
  window: { readonly start: Date; readonly end: Date } | undefined;
  /** IDs of the certificates whose window a client has read, and of those that orders replace. */
  readonly advised: string[] = [];
  readonly replaced: string[] = [];
  /** Decides whether the client never gets the answer to a request that pebble has handled. */
  withholds: (path: string) => boolean = () => false;
  /** Root of the issued certificates, in PEM. */
  root = '';
  /** Host of the CA. Its port 80 gives wrong answers to all challenges. */
  readonly host: LabHost;
  /** Flags of `weft http enable` for this CA. */
  readonly flags: readonly string[];
  readonly #client: SiteClient;

  private constructor(host: LabHost, rootFile: string) {
    this.host = host;
    this.flags = ['--acme-directory', `https://${host.address}/dir`, '--acme-ca', rootFile];
    this.#client = new SiteClient(host, '127.0.0.1', { ca: SITE_ROOT });
  }

  static async start(
    t: Pick<Test, 'teardown'>,
    lab: Lab,
    name: string,
    options: PebbleOptions,
  ): Promise<Pebble> {
    const host = lab.addHost(name);
    const file = (suffix: string, text: string): string => {
      const path = join(lab.folder, `${name}-${suffix}`);
      writeFileSync(path, text);
      return path;
    };
    const { certificate, key } = await siteCertificate(['pebble.test', host.address]);
    const settings = {
      listenAddress: '127.0.0.1:14000',
      managementListenAddress: '127.0.0.1:15000',
      certificate: file('certificate.pem', certificate),
      privateKey: file('key.pem', key),
      httpPort: 80,
      tlsPort: 443,
      certificateValidityPeriod: options.validitySeconds ?? 90 * 86_400,
      externalAccountBindingRequired: options.externalAccounts !== undefined,
      externalAccountMACKeys: options.externalAccounts,
    };
    const config = file('config.json', JSON.stringify({ pebble: settings }));
    const answers = ['-defaultIPv4', options.address, '-defaultIPv6', ''];
    const servers = ['-http01', `${host.address}:80`, '-https01', '', '-tlsalpn01', ''];
    lab.spawn(host, ['pebble-challtestsrv', ...answers, ...servers], { stdio: 'ignore' });
    lab.spawn(host, ['pebble', '-config', config, '-dnsserver', `127.0.0.1:${DNS_PORT}`], {
      env: { ...process.env, PEBBLE_VA_NOSLEEP: '1' },
      stdio: 'ignore',
    });
    const pebble = new Pebble(host, file('root.pem', SITE_ROOT));
    const front = createServer({ cert: certificate, key }, (request, response) => {
      pebble.#forward(request, response).catch(() => response.destroy());
    });
    inNetns(`/run/netns/${host.netns}`, () => front.listen(443));
    t.teardown(() => {
      front.close().closeAllConnections();
      pebble.#client.close();
    });
    pebble.root = (await pebble.#client.until(`${MANAGEMENT}/roots/0`)).body;
    await pebble.#client.until(`${ACME}/dir`);
    await pebble.#client.until(`${DNS_MANAGEMENT}/`, 404);
    return pebble;
  }

  /** Changes the DNS, with an action of pebble-challtestsrv such as `add-a` or `set-servfail`. */
  async dns(action: string, host: string, ...addresses: string[]): Promise<void> {
    const body = Buffer.from(JSON.stringify({ host, addresses }));
    const reply = await this.#client.get(`${DNS_MANAGEMENT}/${action}`, { method: 'POST', body });
    if (reply.status !== 200) throw new Error(`Cannot ${action}: ${reply.body}`);
  }

  /** Lets the CA's DNS answer a host at the address in resolv.conf, inside that host's namespace. */
  resolveFor(t: Pick<Test, 'teardown'>, lab: Lab, host: LabHost): void {
    const [resolver = ''] = getServers();
    lab.ip([`address replace ${resolver} dev lo scope host`], host);
    const bound = (address: string, port: number): Socket => {
      const socket = createSocket({
        type: isIP(address) === 6 ? 'udp6' : 'udp4',
        // The socket must exist before the thread leaves the namespace.
        lookup: (name, _, done) => done(null, name, isIP(name)),
      });
      t.teardown(() => socket.close());
      return inNetns(`/run/netns/${host.netns}`, () => socket.bind(port, address));
    };
    const [front, back] = [bound(resolver, 53), bound(host.address, 0)];
    const clients = new Map<number, RemoteInfo>();
    front.on('message', (query, client) => {
      clients.set(query.readUInt16BE(), client);
      back.send(query, DNS_PORT, this.host.address);
    });
    back.on('message', (answer) => {
      const { port, address } = clients.get(answer.readUInt16BE())!;
      front.send(answer, port, address);
    });
  }

  async #forward(request: IncomingMessage, response: ServerResponse): Promise<void> {
    const { url = '/', method = 'GET' } = request;
    if (url.startsWith(ADVICE_PATH)) {
      this.advised.push(url.slice(ADVICE_PATH.length));
      response.end(JSON.stringify({ suggestedWindow: this.window }));
      return;
    }
    const headers = request.headers as Record<string, string>;
    const signed = await buffer(request);
    const sent = this.#client.open(ACME + url, { method, headers }).end(signed);
    const [answer] = (await once(sent, 'response')) as [IncomingMessage];
    const body = await buffer(answer);
    if (url === '/dir') {
      const renewalInfo = this.window && `https://${this.host.address}${ADVICE_PATH}`;
      response.end(JSON.stringify({ ...JSON.parse(String(body)), renewalInfo }));
      return;
    }
    if (url === '/order-plz' && answer.statusCode === 201) {
      const payload = Buffer.from(JSON.parse(String(signed)).payload, 'base64url');
      const { identifiers, replaces } = JSON.parse(String(payload));
      this.orders.push(identifiers[0].value);
      if (replaces !== undefined) this.replaced.push(replaces);
    }
    if (!this.withholds(url))
      response.writeHead(answer.statusCode ?? 502, answer.headers).end(body);
  }
}
