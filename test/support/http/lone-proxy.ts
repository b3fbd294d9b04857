// A real HAProxy without a cluster. The test's process is its agent, its tasks and its clients.
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import type { Server, Socket } from 'node:net';
import { createInterface } from 'node:readline';
import { text } from 'node:stream/consumers';
import type { Test } from 'tap';
import { EMPTY_FILE, proxyConfig } from '../../../src/features/http/manager/config/proxy-config.ts';
import { withEarlierOptions } from '../../../src/features/http/node/option-entries.ts';
import { ProxySocket } from '../../../src/features/http/node/proxy-socket.ts';
import { RouteMap } from '../../../src/features/http/node/route-map.ts';
import { createNetns, deleteNetns, netnsPath } from '../../../src/io/linux/netns.ts';
import { KeptDescriptors } from '../../../src/io/linux/netns-descriptors.ts';
import {
  httpAssignment,
  PROXY_ADDRESS_VARIABLE,
  PROXY_FILES,
  PROXY_PORTS,
} from '../../../src/protocol/http-protocol.ts';
import { parseRoutes } from '../../../src/protocol/options/http-routes.ts';
import type { ServiceAssignment } from '../../../src/protocol/session-protocol.ts';
import { eventually } from '../lab/cluster.ts';
import { commandsIn } from '../lab/netns-commands.ts';
import { inNetns } from '../lab/own-netns.ts';
import { uniqueHex } from '../unique.ts';
import { HAPROXY_PROGRAMS } from './haproxy-programs.ts';
import { SITE_ROOT, siteCertificate } from './site-certificates.ts';
import { SiteClient } from './site-client.ts';

export type HaproxyVersion = keyof typeof HAPROXY_PROGRAMS;
export const HAPROXY_VERSIONS = Object.keys(HAPROXY_PROGRAMS) as HaproxyVersion[];
export const THUMBPRINT = 'print';

const START = `mount -t tmpfs tmpfs /run; mkdir /run/configs /run/secrets
  cat >${PROXY_FILES.config}; printf %s "$FALLBACK" >${PROXY_FILES.fallback}
  printf %s "$EMPTY" | tee ${PROXY_FILES.map} >${PROXY_FILES.certificates}
  exec "$@" -db -f ${PROXY_FILES.config}`;
const VIEW = { ofService: () => [], ejections: { hasAny: () => false } };

export interface LoneRoutes {
  /** Data of the secrets, by name. */
  readonly secrets?: Readonly<Record<string, string>>;
  /** Host names that have a certificate. If present, ACME is on. */
  readonly certified?: readonly string[];
  readonly balancing?: ServiceAssignment['balancing'];
}

/** Proxy on the ports 80 and 443 of a namespace in which every address of 10.0.0.0/8 is local. */
export class LoneProxy {
  readonly netns = `weft-p${uniqueHex(4)}`;
  /** Lines of the proxy's standard output. */
  readonly log: string[] = [];
  /** Lines of its standard error. */
  readonly errors: string[] = [];
  readonly socket: ProxySocket;
  pid = Number.NaN;
  /** Entries of the latest routes. */
  entries: readonly string[] = [];
  readonly #sockets = new KeptDescriptors();
  readonly #t: Pick<Test, 'teardown'>;
  readonly #certified = new Set<string>();

  private constructor(t: Pick<Test, 'teardown'>) {
    this.#t = t;
    const { signal } = new AbortController();
    this.socket = new ProxySocket(netnsPath(this.netns), this.#sockets, signal);
  }

  static async start(
    t: Pick<Test, 'teardown'>,
    version: HaproxyVersion,
    labels: Record<string, string> = {},
    config = proxyConfig(labels),
  ): Promise<LoneProxy> {
    const proxy = new LoneProxy(t);
    const { netns } = proxy;
    await createNetns(netns);
    await commandsIn(netns)(['sh', '-ec', 'ip link set lo up; ip address add 10.0.0.1/8 dev lo']);
    const env = {
      PATH: process.env.PATH,
      EMPTY: EMPTY_FILE,
      FALLBACK: (await siteCertificate(['weft.invalid'])).pem,
      HAS_IPV6: '1',
      [PROXY_ADDRESS_VARIABLE]: '10.0.0.1',
    };
    const command = ['unshare', '--mount', 'sh', '-ec', START, 'sh', ...HAPROXY_PROGRAMS[version]];
    const child = spawn('nsenter', [`--net=${netnsPath(netns)}`, ...command], { env });
    proxy.pid = child.pid!;
    child.stdin.end(
      config.replaceAll(`:${PROXY_PORTS.http}`, ':80').replaceAll(`:${PROXY_PORTS.https}`, ':443'),
    );
    createInterface({ input: child.stdout }).on('line', (line) => proxy.log.push(line));
    const errors = createInterface({ input: child.stderr });
    errors.on('line', (line) => proxy.errors.push(line));
    const closed = once(errors, 'close');
    t.teardown(async () => {
      child.kill('SIGKILL');
      await closed;
      proxy.#sockets.close();
      await deleteNetns(netns);
    });
    await eventually('HAProxy listens', async () => {
      if (child.exitCode !== null) {
        await closed;
        throw new Error(`HAProxy has exited: ${proxy.errors.join('\n')}`);
      }
      return await proxy.socket.send('show version').catch(() => undefined);
    });
    return proxy;
  }

  /** Replaces all routes. The service at an index has the VIP `10.0.9.INDEX+1`. */
  async route(services: readonly string[], options: LoneRoutes = {}): Promise<void> {
    const { secrets = {}, certified, balancing } = options;
    for (const host of certified ?? []) {
      if (this.#certified.has(host)) continue;
      await this.socket.setCertificate(host, (await siteCertificate([host])).pem, false);
      this.#certified.add(host);
    }
    const assignments = services.map((routes, at) => {
      const assigned = parseRoutes(routes).map((route) => ({
        ...route,
        ...(certified?.includes(route.host) && { certificateId: route.host }),
        ...(route.auth && { authId: route.auth }),
      }));
      const http = httpAssignment(`10.0.9.${at + 1}`, assigned);
      return {
        id: `${at}`,
        name: `${at}`,
        vips: [],
        ports: [],
        http,
        ...(balancing && { balancing }),
      };
    });
    const contentOf = (id: string) => (id in secrets ? Buffer.from(secrets[id]!) : undefined);
    const map = new RouteMap(VIEW as never, contentOf);
    const settings = {
      usesAcme: certified !== undefined,
      thumbprint: THUMBPRINT,
      tokens: ['leader'],
    };
    const lines = map.lines(assignments, settings, ['10.79.0.0/24']);
    await this.socket.setMap(withEarlierOptions(lines, this.entries));
    this.entries = lines;
  }

  /** Lets a server be the tasks of all services, on a port. */
  async serve<S extends Server>(server: S, port: number): Promise<S> {
    const sockets = new Set<Socket>();
    server.on('connection', (socket) => sockets.add(socket));
    this.#t.teardown(() => {
      server.close();
      for (const socket of sockets) socket.destroy();
    });
    inNetns(netnsPath(this.netns), () => server.listen(port));
    await once(server, 'listening');
    return server;
  }

  client(source = '10.1.1.1'): SiteClient {
    const client = new SiteClient(this.netns, '10.0.0.1', { ca: SITE_ROOT, source });
    this.#t.teardown(() => client.close());
    return client;
  }

  /** Sends bytes as they are, with one character per byte. Returns all that comes back. */
  async exchange(bytes: string, source?: string): Promise<string> {
    const socket = await this.client(source).connect(80);
    socket.write(bytes, 'latin1');
    return await text(socket).catch(() => '');
  }

  /** Runs a program among the clients, and returns its output. */
  run(...command: string[]): Promise<string> {
    return commandsIn(this.netns)(command);
  }

  /** Waits for the log's entry with a field's value. */
  logged(field: string, value: unknown): Promise<Record<string, unknown>> {
    return eventually(`the log has the ${field} ${value}`, async () =>
      this.log.map((line) => JSON.parse(line)).find((entry) => entry[field] === value),
    );
  }
}
