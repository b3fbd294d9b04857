import type { Loose } from '../../core/schemas.ts';
import type { HttpRequestOptions, Tunnel } from '../../io/http/http-client.ts';
import { HttpClient, HttpError } from '../../io/http/http-client.ts';
import type { HttpAddress } from '../../io/http/http-request.ts';
import type { Api } from '../../protocol/api-routes.ts';
import { COMPAT_HEADER, COMPAT_WIRE_VALUE } from '../../protocol/compat-setting.ts';
import type {
  ContentKind,
  ContentSpec,
  NetworkCreateRequest,
  SwarmJoinRequest,
  SwarmSpec,
} from '../../protocol/docker/docker-api.ts';
import { readWarnings, WARNINGS_HEADER } from '../../protocol/http/warnings-header.ts';
import { type AnySent, type Output, type Sent, splitRequest } from '../../protocol/route.ts';
import { SOCKET_DEFAULT } from './agent-paths.ts';
import type { InitRequest } from './api-types.ts';
import { refused, usageError } from './cli-error.ts';
import type {
  Content,
  DistributionInspect,
  Network,
  Node,
  NodeSpec,
  Service,
  ServiceSpec,
  Swarm,
  SystemInfo,
  SystemVersion,
  Task,
} from './docker-types.ts';
import type { Filters } from './filters.ts';
import { respell } from './release-0.1.0-spelling.ts';
import { isEarlierScript } from './release-0.2.0-scripts.ts';
import { parseHostAndPort } from './values.ts';
import { type Updatable, writeIfSameSpec } from './version-conflicts.ts';

/** Maximum number of parallel requests. A Unix socket refuses connections beyond its backlog. */
export const REQUESTS_AT_ONCE = 32;
/** Timeout for waiting until a starting agent serves its API. */
const START_TIMEOUT_MS = 60_000;
/** The agent's own timeouts are shorter, so the user sees the agent's error. */
const INIT_JOIN_TIMEOUT_MS = 240_000;

/** Join token or unlock key that a cluster update can rotate, by its name in the Docker API. */
export type RotatedSecret = 'WorkerToken' | 'ManagerToken' | 'ManagerUnlockKey';

export interface LogsQuery {
  readonly follow: boolean;
  readonly timestamps: boolean;
  /** Number of lines to return from the end of each log, or `all`. */
  readonly tail: string;
  /** Time of the oldest line to return, in seconds since the Unix epoch. */
  readonly since?: number;
}

/** Receiver of a warning of the manager. */
type Warn = (warning: string) => void;

type Call<Request extends keyof Api> = Sent<Api[Request]> &
  Pick<HttpRequestOptions, 'timeoutMs' | 'signal'>;
type Answer<Request extends keyof Api> = Loose<Output<Api[Request]>>;

/**
 * Client of the agent's HTTP API. The client trusts the agent and does not validate responses, so
 * every response field is optional.
 *
 * All methods throw {@link HttpError} if the agent is unreachable or refuses the request.
 */
export class AgentClient {
  readonly #http: HttpClient;

  /** `onWait` is called while an agent is starting. `localSocket` is that of this host's agent. */
  constructor(
    address: HttpAddress | Tunnel,
    env: Readonly<Record<string, string | undefined>>,
    onWait: () => void,
    localSocket: string,
  ) {
    this.#http = new HttpClient(address, {
      peerName: 'the weft agent',
      headers: isEarlierScript({ env }) ? { [COMPAT_HEADER]: COMPAT_WIRE_VALUE } : {},
      retryTimeoutMs: START_TIMEOUT_MS,
      isStarting: () => isStarting(address, localSocket),
      onWait,
    });
  }

  /** Client for the Docker routes that only one feature calls. */
  get http(): HttpClient {
    return this.#http;
  }

  /** Calls one of weft's own routes that returns an object or nothing. */
  async call<Request extends keyof Api>(
    request: Request,
    sent?: Call<Request>,
  ): Promise<Answer<Request>> {
    return asObject<never>(await this.#http.json(...target(request, sent), sent));
  }

  /** Calls one of weft's own routes that returns a list. */
  async list<Request extends keyof Api>(request: Request): Promise<Output<Api[Request]>> {
    const answer = await this.#http.json(...target(request));
    return (Array.isArray(answer) ? answer : []) as Output<Api[Request]>;
  }

  stream<Request extends keyof Api>(
    request: Request,
    sent: Call<Request>,
  ): Promise<AsyncIterable<Uint8Array>> {
    return this.#http.stream(...target(request, sent), sent);
  }

  info(): Promise<SystemInfo> {
    return this.#object('/info');
  }

  version(): Promise<SystemVersion> {
    return this.#object('/version');
  }

  swarm(): Promise<Swarm> {
    return this.#object('/swarm');
  }

  /** Initializes a cluster and returns the ID of this node. */
  async initSwarm(request: InitRequest): Promise<string> {
    return String(
      await this.#http.json('POST', '/swarm/init', {
        body: request,
        timeoutMs: INIT_JOIN_TIMEOUT_MS,
      }),
    );
  }

  /** Replaces the cluster's spec. Also rotates the join token or unlock key given in `rotated`. */
  async updateSwarm(swarm: Swarm, spec: SwarmSpec, rotated?: RotatedSecret): Promise<void> {
    const query = rotated === undefined ? {} : { [`rotate${rotated}`]: 1 };
    await this.#update('the cluster', '/swarm', swarm, { query, body: spec });
  }

  /** Returns the unlock key, or an empty string if autolock is off. */
  async unlockKey(): Promise<string> {
    const { UnlockKey: key = '' } = await this.#object<{ readonly UnlockKey?: string }>(
      '/swarm/unlockkey',
    );
    return key;
  }

  async unlockSwarm(key: string): Promise<void> {
    await this.#http.json('POST', '/swarm/unlock', { body: { UnlockKey: key } });
  }

  async joinSwarm(request: SwarmJoinRequest): Promise<void> {
    await this.#http.json('POST', '/swarm/join', {
      body: request,
      timeoutMs: INIT_JOIN_TIMEOUT_MS,
    });
  }

  async leaveSwarm(force: boolean): Promise<void> {
    await this.#http.json('POST', '/swarm/leave', { query: { force: queryFlag(force) } });
  }

  nodes(filters: Filters = {}): Promise<Node[]> {
    return this.#list('/nodes', filters);
  }

  node(reference: string): Promise<Node> {
    return this.#object(path('nodes', reference));
  }

  async updateNode(node: Node, spec: NodeSpec): Promise<void> {
    const subject = `node ${node.Description?.Hostname}`;
    await this.#update(subject, path('nodes', node.ID ?? ''), node, { body: spec });
  }

  async removeNode(reference: string, force: boolean): Promise<void> {
    await this.#http.json('DELETE', path('nodes', reference), {
      query: { force: queryFlag(force) },
    });
  }

  networks(filters: Filters = {}): Promise<Network[]> {
    return this.#list('/networks', filters);
  }

  /** Reads a network. With `verbose`, the response includes the network's services and tasks. */
  network(reference: string, verbose = false): Promise<Network> {
    return this.#object(path('networks', reference), { verbose: verbose ? 'true' : undefined });
  }

  /** Removes the unused networks that match `filters`, and returns their names. */
  async pruneNetworks(filters: Filters): Promise<readonly string[]> {
    const query = { filters: JSON.stringify(filters) };
    const answer = await this.#http.json('POST', '/networks/prune', { query });
    return asObject<{ readonly NetworksDeleted?: string[] | null }>(answer).NetworksDeleted ?? [];
  }

  /** Inspects a network as services see it, although the engine has a network of that name. */
  serviceNetwork(reference: string): Promise<Network> {
    return this.#object(path('networks', reference), { scope: 'swarm' });
  }

  /** Creates a network. Returns the network's ID and a warning, which may be empty. */
  async createNetwork(
    request: NetworkCreateRequest,
  ): Promise<{ readonly Id?: string; readonly Warning?: string }> {
    return asObject(await this.#http.json('POST', '/networks/create', { body: request }));
  }

  /** Sets the option `weft.deny-by-default` of a network, or makes it attachable. */
  async updateNetwork(id: string, DenyByDefault?: string, Attachable?: true): Promise<void> {
    requireReference('networks', id);
    await this.call('POST /weft/networks/:id/update', { id, body: { DenyByDefault, Attachable } });
  }

  async removeNetwork(reference: string): Promise<void> {
    await this.#http.json('DELETE', path('networks', reference));
  }

  services(filters: Filters = {}): Promise<Service[]> {
    return this.#list('/services', filters, { status: 1 });
  }

  service(reference: string): Promise<Service> {
    return this.#object(path('services', reference));
  }

  /** Asks the host's engine for the digest and the platforms of an image in its registry. */
  async distribution(
    image: string,
    registryAuth: string | undefined,
    timeoutMs: number,
  ): Promise<DistributionInspect> {
    const url = `${path('distribution', image).replaceAll('%2F', '/')}/json`;
    return asObject(await this.#http.json('GET', url, { timeoutMs, ...authHeader(registryAuth) }));
  }

  /** Reads a service, with the default values of the fields that its spec omits. */
  serviceWithDefaults(reference: string): Promise<Service> {
    return this.#object(path('services', reference), { insertDefaults: 'true' });
  }

  /** @param registryAuth - Registry credentials, encoded for the `X-Registry-Auth` header. */
  async createService(
    spec: ServiceSpec,
    registryAuth?: string,
  ): Promise<{ readonly ID?: string; readonly Warnings?: readonly string[] | null }> {
    const options = { body: spec, ...authHeader(registryAuth) };
    return asObject(await this.#http.json('POST', '/services/create', options));
  }

  /** Replaces the spec, unless another writer has changed it since `service` was read. */
  async updateService(
    service: Service,
    spec: ServiceSpec,
    registryAuth?: string,
  ): Promise<{ readonly Warnings?: readonly string[] | null }> {
    const url = path('services', service.ID ?? '');
    const options = { body: spec, ...authHeader(registryAuth) };
    return asObject(await this.#update(`service ${service.Spec?.Name}`, url, service, options));
  }

  /** Reverts a service to the spec that it had before its last update. */
  async rollBackService(
    service: Service,
  ): Promise<{ readonly Warnings?: readonly string[] | null }> {
    const url = path('services', service.ID ?? '');
    const options = { query: { rollback: 'previous' }, body: service.Spec ?? {} };
    return asObject(await this.#update(`service ${service.Spec?.Name}`, url, service, options));
  }

  /** Ends the canary of a service's update, unless another client has changed the spec. */
  async continueCanary(service: Service): Promise<void> {
    const id = service.ID ?? '';
    await writeIfSameSpec(service, {
      subject: `service ${service.Spec?.Name}`,
      read: () => this.service(id),
      write: ({ Version }) =>
        this.call('POST /weft/services/:id/continue', { id, query: { version: Version?.Index } }),
    });
  }

  async removeService(reference: string): Promise<void> {
    await this.#http.json('DELETE', path('services', reference));
  }

  contents(kind: ContentKind, filters: Filters = {}): Promise<Content[]> {
    return this.#list(`/${kind}s`, filters);
  }

  content(kind: ContentKind, reference: string): Promise<Content> {
    return this.#object(path(`${kind}s`, reference));
  }

  /** Creates a secret or config and returns its ID. */
  async createContent(
    kind: ContentKind,
    spec: ContentSpec,
    warn: Warn,
  ): Promise<{ readonly ID?: string }> {
    const options = { body: spec, ...warningsTo(warn) };
    return asObject(await this.#http.json('POST', `/${kind}s/create`, options));
  }

  /** Replaces the labels of a secret or config. The agent refuses changes to the data. */
  async updateContent(
    kind: ContentKind,
    content: Content,
    spec: ContentSpec,
    warn: Warn,
  ): Promise<void> {
    const url = path(`${kind}s`, content.ID ?? '');
    const options = { body: spec, ...warningsTo(warn) };
    await this.#update(`${kind} ${content.Spec?.Name}`, url, content, options);
  }

  /** @param now - True to end the use of a secret's certificate, even without a successor. */
  async removeContent(
    kind: ContentKind,
    reference: string,
    warn: Warn,
    now = false,
  ): Promise<void> {
    const options = { query: now ? { now: 'true' } : {}, ...warningsTo(warn) };
    await this.#http.json('DELETE', path(`${kind}s`, reference), options);
  }

  tasks(filters: Filters = {}): Promise<Task[]> {
    return this.#list('/tasks', filters);
  }

  task(reference: string): Promise<Task> {
    return this.#object(path('tasks', reference));
  }

  /** Streams a multiplexed log. Each line includes the IDs of its task and node. */
  logs(
    kind: 'services' | 'tasks',
    id: string,
    query: LogsQuery,
  ): Promise<AsyncIterable<Uint8Array>> {
    const parameters = { ...logsParameters(query), stdout: 1, stderr: 1 };
    return this.#http.stream('GET', `${path(kind, id)}/logs`, { query: parameters });
  }

  /** Streams events as JSON lines. `since` and `until` are seconds since the Unix epoch. */
  events(
    times: Readonly<Record<'since' | 'until', string | undefined>>,
    filters: Filters,
  ): Promise<AsyncIterable<Uint8Array>> {
    const query = { ...times, filters: JSON.stringify(filters) };
    return this.#http.stream('GET', '/events', { query });
  }

  /** Throws CONFLICT if another client has changed the spec since the caller read `seen`. */
  #update(
    subject: string,
    url: string,
    seen: Updatable,
    options: HttpRequestOptions,
  ): Promise<unknown> {
    return writeIfSameSpec(seen, {
      subject,
      read: () => this.#object<Updatable>(url),
      write: ({ Version }) => {
        const query = { version: Version?.Index, ...options.query };
        return this.#http.json('POST', `${url}/update`, { ...options, query });
      },
    });
  }

  async #object<T extends object>(
    url: string,
    query: HttpRequestOptions['query'] = {},
  ): Promise<T> {
    return respell(asObject<T>(await this.#http.json('GET', url, { query })));
  }

  async #list<T>(
    url: string,
    filters: Filters,
    query: HttpRequestOptions['query'] = {},
  ): Promise<T[]> {
    const answer = await this.#http.json('GET', url, {
      query: {
        ...query,
        filters: Object.keys(filters).length === 0 ? undefined : JSON.stringify(filters),
      },
    });
    return Array.isArray(answer) ? answer.map(respell) : [];
  }
}

/** Uses `--host`, or else `WEFT_HOST`, or else `localSocket`. Throws for an invalid address. */
export function connect(
  host: string | undefined,
  env: Readonly<Record<string, string | undefined>>,
  onWait: () => void,
  localSocket: string = SOCKET_DEFAULT,
): AgentClient {
  return new AgentClient(agentAddress(host, env, localSocket), env, onWait, localSocket);
}

/** Returns the address that {@link connect} uses. Throws a `CliError` if it is invalid. */
export function agentAddress(
  host: string | undefined,
  env: Readonly<Record<string, string | undefined>>,
  localSocket: string,
): HttpAddress {
  const [origin, text] =
    host === undefined ? ['WEFT_HOST', env.WEFT_HOST || `unix://${localSocket}`] : ['--host', host];
  const address = parseAgentHost(text);
  if (address !== undefined) return address;
  throw usageError(
    `Cannot use ${origin} ${JSON.stringify(text)}: ` +
      'expected unix:///path/to/socket, tcp://host:port or ssh://user@host',
  );
}

async function isStarting(address: HttpAddress | Tunnel, localSocket: string): Promise<boolean> {
  if (address.kind !== 'unix') return false;
  const { isAgentStarting } = await import('./starting-agent.ts');
  return isAgentStarting(address.path, address.path === localSocket);
}

function parseAgentHost(text: string): HttpAddress | undefined {
  const [, scheme, rest = ''] = /^(unix|tcp):\/\/(.+)$/.exec(text) ?? [];
  if (scheme === 'unix') return rest.startsWith('/') ? { kind: 'unix', path: rest } : undefined;
  const tcp = scheme === 'tcp' ? parseHostAndPort(rest.replace(/\/$/, '')) : undefined;
  return tcp === undefined ? undefined : { kind: 'tcp', ...tcp };
}

export function isNotFound(error: unknown): boolean {
  return hasStatus(error, 404);
}

export async function unlessMissing<T>(answer: Promise<T>): Promise<T | undefined> {
  try {
    return await answer;
  } catch (error) {
    if (isNotFound(error)) return undefined;
    throw error;
  }
}

/** Checks whether the agent responded with status 503, as a node that is not a manager does. */
export function isUnavailable(error: unknown): boolean {
  return hasStatus(error, 503);
}

export function isNameTaken(error: unknown): boolean {
  return hasStatus(error, 409);
}

export function isTooLarge(error: unknown): boolean {
  return hasStatus(error, 413);
}

function hasStatus(error: unknown, status: number): boolean {
  return (
    error instanceof HttpError && error.detail.code === 'STATUS' && error.detail.status === status
  );
}

function target(request: string, { id }: AnySent = {}): [method: string, path: string] {
  if (id !== undefined) requireReference(request.replace(/^\w+ \/|\/:id.*/g, ''), id);
  return splitRequest(request, id);
}

function path(family: string, reference: string): string {
  requireReference(family, reference);
  return `/${family}/${encodeURIComponent(reference)}`;
}

/** With an empty name or ID, the URL would list all objects instead of selecting one. */
function requireReference(family: string, reference: string): void {
  if (reference !== '') return;
  throw refused(`Cannot look up ${family} by an empty name: expected a name or an ID`);
}

/** Encodes a boolean query parameter as Docker's client does: 1 for true, omitted for false. */
export function queryFlag(value: boolean): 1 | undefined {
  return value ? 1 : undefined;
}

export function logsParameters({ follow, timestamps, tail, since }: LogsQuery) {
  const flags = { follow: queryFlag(follow), timestamps: queryFlag(timestamps) };
  return { ...flags, tail, since, details: 1 };
}

function authHeader(registryAuth: string | undefined) {
  return registryAuth === undefined ? {} : { headers: { 'x-registry-auth': registryAuth } };
}

/** A non-object becomes `{}`, which is valid because all fields of `T` are optional. */
function asObject<T extends object>(answer: unknown): T {
  return (typeof answer === 'object' && answer !== null ? answer : {}) as T;
}

/** Tolerates an older agent, which refuses an unknown route with a status that depends on its engine. */
export function ignoreRefusal(error: unknown): undefined {
  if (error instanceof HttpError && error.detail.code === 'STATUS') return undefined;
  throw error;
}

function warningsTo(warn: Warn): HttpRequestOptions {
  return {
    onHeaders: (headers) => {
      for (const warning of readWarnings(headers[WARNINGS_HEADER])) warn(warning);
    },
  };
}
