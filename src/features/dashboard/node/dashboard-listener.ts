import { randomBytes, timingSafeEqual } from 'node:crypto';
import * as z from 'zod';
import { errorText } from '../../../core/coded-error.ts';
import { formatHostPort } from '../../../core/net/ip.ts';
import type { Scope } from '../../../core/scope.ts';
import type { Serial } from '../../../core/serial.ts';
import { isForThisHost, isLoopbackHost } from '../../../io/http/host-header.ts';
import { type FetchHandler, type HttpServer, serveHttp } from '../../../io/http/http-server.ts';
import { sha256 } from '../../../io/system.ts';
import { VersionedFile } from '../../../io/versioned-file.ts';
import { LocalApiError } from '../../../node/common/local-api-error.ts';
import { nodePortsOf } from '../../../protocol/ingress-ports.ts';
import type { DashboardAccess } from '../../../protocol/messages/host-messages.ts';
import type { DashboardHost } from './dashboard-host.ts';

const TOKEN_BYTES = 24;

const TOKEN_FORMAT = {
  schema: z.object({ token: z.string().regex(/^[\w-]{32}$/) }),
  migrations: [],
  advice: '"weft dashboard --rotate" replaces the file',
};

export interface DashboardOptions {
  /** Absent if the dashboard is off. */
  readonly dashboardAddress?: { readonly host: string; readonly port: number };
  readonly stateDirectory: string;
}

/** State of the dashboard, as `weft status` shows it. */
export interface DashboardStatus {
  /** Address as `host:port`. */
  readonly address: string;
  /** Reason why the agent does not listen on the address. */
  readonly problem?: string;
}

/** Port and token of the dashboard. Loads the rest of the dashboard with the first request. */
export class DashboardListener {
  readonly #host: DashboardHost;
  readonly #address: DashboardOptions['dashboardAddress'];
  readonly #file: VersionedFile<{ readonly token: string }>;
  #server: HttpServer | undefined;
  #problem: string | undefined;
  #app: Promise<FetchHandler> | undefined;
  /** Controller that ends the streams of the current token. */
  #revoked = new AbortController();
  /** Two first requests must not create two tokens. */
  readonly #serial: Serial;
  readonly #scope: Scope;

  constructor(
    scope: Scope,
    host: DashboardHost,
    { dashboardAddress, stateDirectory }: DashboardOptions,
  ) {
    this.#host = host;
    this.#address = dashboardAddress;
    this.#file = new VersionedFile(`${stateDirectory}/dashboard.json`, TOKEN_FORMAT);
    this.#scope = scope;
    scope.defer(() => this.#server?.close());
    this.#serial = scope.serial();
    scope.defer(() => this.#revoked.abort());
  }

  /** Undefined if the dashboard is off. */
  get status(): DashboardStatus | undefined {
    if (this.#address === undefined) return undefined;
    const address = formatHostPort(this.#address.host, this.#address.port);
    return { address, ...(this.#problem !== undefined && { problem: this.#problem }) };
  }

  /** Listens on the dashboard's address. A failure only appears in the log and in {@link status}. */
  async start(): Promise<void> {
    await this.#serial.run(() => this.#listen());
    const problem = this.#problem;
    if (problem !== undefined) this.#host.log.warn({ problem }, 'cannot serve the dashboard');
  }

  /**
   * Returns the address and the token. Creates the token on first use, and retries a taken port.
   *
   * @param rotate - True to replace the token, which closes the open pages.
   * @throws {LocalApiError} if this agent does not listen. A URL would hand the token to the port's holder.
   */
  async access(rotate: boolean): Promise<DashboardAccess> {
    const address = this.#address;
    if (address === undefined) {
      throw new LocalApiError(
        409,
        'The dashboard is off: the agent runs with --dashboard-addr none',
      );
    }
    return await this.#serial.run(async () => {
      await this.#listen();
      if (this.#server === undefined) {
        const advice = 'Free the port and try again, or set another --dashboard-addr';
        throw new LocalApiError(409, `${this.#problem ?? 'The agent is stopping'}. ${advice}`);
      }
      const saved = rotate ? undefined : await this.#file.read();
      const token = saved?.token ?? (await this.#replaceToken());
      const { membership, hostname } = this.#host;
      const reachableAt = membership.identity?.advertiseAddress ?? hostname;
      return { host: address.host, port: this.#server.port, token, reachableAt };
    });
  }

  async #replaceToken(): Promise<string> {
    const token = randomBytes(TOKEN_BYTES).toString('base64url');
    await this.#file.write({ token });
    this.#revoked.abort();
    this.#revoked = new AbortController();
    return token;
  }

  async #listen(): Promise<void> {
    const address = this.#address;
    if (address === undefined || this.#server !== undefined || this.#scope.isClosed) return;
    const service = this.#publisherOf(address.port);
    if (service !== undefined) {
      this.#problem = `Cannot listen on ${this.status?.address}: the service ${service} publishes the port`;
      return;
    }
    try {
      const port = { kind: 'tcp', ...address } as const;
      this.#server = await serveHttp((request) => this.#answer(request, address.host), port);
      this.#problem = undefined;
    } catch (error) {
      this.#problem = errorText(error);
    }
  }

  /** Returns the service that publishes a TCP port. A listener would take the port from that service. */
  #publisherOf(port: number): string | undefined {
    const { services = [], tasks = [] } = this.#host.membership.node?.assignments ?? {};
    return [
      ...services.map((service) => ({ name: service.name, ports: nodePortsOf(service) })),
      ...tasks.map(({ serviceName: name, hostPorts: ports = [] }) => ({ name, ports })),
    ].find(({ ports }) => ports.some((one) => one.protocol === 'tcp' && one.publishedPort === port))
      ?.name;
  }

  async #answer(request: Request, listenHost: string): Promise<Response> {
    this.#app ??= import('./agent-dashboard.ts').then(({ agentDashboard }) =>
      agentDashboard(this.#host, {
        // Beyond loopback, operators use names that the agent cannot know. The token still applies.
        acceptsHost: (header) =>
          !isLoopbackHost(listenHost) || isForThisHost(header, this.#host.hostname),
        admit: (token) => this.#admit(token),
      }),
    );
    const app = await this.#app.catch((error: unknown) => {
      this.#app = undefined;
      this.#host.log.error({ err: error }, 'cannot load the dashboard');
      return () =>
        new Response("Cannot load the dashboard: see the agent's log\n", { status: 500 });
    });
    return await app(request);
  }

  async #admit(given: string): Promise<AbortSignal | undefined> {
    const { signal } = this.#revoked;
    const saved = await this.#file.read().catch(() => undefined); // `weft dashboard` reports a damaged file.
    if (saved === undefined) return undefined;
    const digest = (token: string): Uint8Array => sha256(Buffer.from(token));
    return timingSafeEqual(digest(given), digest(saved.token)) ? signal : undefined;
  }
}
