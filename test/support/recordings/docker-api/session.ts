import { once } from 'node:events';
import { type IncomingMessage, request } from 'node:http';
import { text } from 'node:stream/consumers';
import { eventually } from '../../lab/cluster.ts';

/** Response to one step of the script. A response without content has no `body`. */
export interface Answer {
  readonly step: string;
  readonly status?: number;
  readonly body?: unknown;
}

/** Fields of API objects that the script reads. Each kind of object has only some of them. */
export interface ApiObject {
  readonly ID: string;
  readonly Id?: string;
  readonly Name?: string;
  readonly Slot?: number;
  readonly Version: { readonly Index: number };
  readonly Spec: Readonly<Record<string, unknown>> & { readonly Name?: string };
  readonly Status: { readonly State: string; readonly Err?: string };
  readonly [field: string]: unknown;
}

/** Pattern of a JSON integer that a JavaScript number may round. */
const LONG_INTEGER = /(?<=":|[,[])-?\d{16,}(?=[,\]}])/g;

/** Returns the placeholder that stands for a 64-bit integer in requests and responses. */
export function int64(digits: string): string {
  return `<int64 ${digits}>`;
}

/** Patterns of text that differs between two runs, with their masks. Applied in this order. */
const PATTERNS: readonly (readonly [pattern: RegExp, mask: string])[] = [
  [/^-----BEGIN CERTIFICATE-----\n[^-]+-----END CERTIFICATE-----\n$/g, '<certificate>'],
  [/^SWMTKN-1-[0-9a-z]{50}-[0-9a-z]{25}$/g, '<token>'],
  [/^SWMKEY-1-[\w+/]{43}$/g, '<unlock key>'],
  [/^2\d{3}-\d\d-\d\dT\d\d:\d\d:\d\d(?:\.\d+)?Z$/g, '<time>'],
  [/\b(?:[0-9a-f]{64}|[0-9a-z]{25})\b/g, '<id>'],
  // Services, tasks and nodes race for the addresses after the gateway.
  [/^(10\.\d+\.\d+)\.(?![01]\/)\d+(?=\/)/g, '$1.x'],
];

/** Paths of fields that depend on the machine, the CA or timing. The mask keeps the JSON type. */
const VARIABLE_FIELDS: readonly RegExp[] = [
  /\.(?:Version|JobIteration)\.Index$/,
  /\.TLSInfo\.CertIssuer(?:Subject|PublicKey)$/,
  /\.Description\.(?:Platform\.Architecture|Resources\.\w+|Engine\.(?:EngineVersion|Plugins))$/,
  /\.ContainerStatus\.PID$/,
];

/** Client of a Docker API socket that collects the responses, with variable values masked. */
export class ApiSession {
  /** BOUNDED by the steps of the script. */
  readonly answers: Answer[] = [];
  /** Socket for the next requests. */
  socket: string;
  readonly #apiVersion: string;
  /** Names by object ID. BOUNDED by the objects of the script. */
  readonly #names = new Map<string, string>();

  constructor(socket: string, apiVersion: string) {
    this.socket = socket;
    this.#apiVersion = apiVersion;
  }

  /**
   * Sends a request and collects the response.
   *
   * @param line - Method and path, such as `GET /nodes`.
   */
  async step<Body = ApiObject>(step: string, line: string, body?: unknown): Promise<Body> {
    const response = await this.#send(line, body);
    if (response.status === 201) {
      const { ID, Id } = response.body as ApiObject;
      this.name(Id ?? ID, (body as ApiObject).Name ?? 'unnamed');
    }
    this.#collect({ step, ...response });
    return response.body as Body;
  }

  /** Collects a value that the script derived from responses. */
  note(step: string, body: unknown): void {
    this.#collect({ step, body });
  }

  /** Sends a request that only prepares a step. @throws {Error} unless the request succeeds */
  async prepare<Body = ApiObject>(line: string, body?: unknown): Promise<Body> {
    const response = await this.#send(line, body);
    if (response.status >= 300) throw new Error(`${line}: ${JSON.stringify(response)}`);
    return response.body as Body;
  }

  /** Polls `path` until `isReady` accepts the response, because Swarm works in the background. */
  async until<Body = ApiObject>(
    path: string,
    isReady: (body: Body, status: number) => unknown,
  ): Promise<Body> {
    const probe = async () => {
      const { status, body } = await this.#send(`GET ${path}`);
      return isReady(body as Body, status) ? (body as Body) : undefined;
    };
    return await eventually(`${path} satisfies ${isReady}`, probe, 60_000);
  }

  /**
   * Reads the object at `path` and posts its spec with `changes`, as docker-py does.
   *
   * @param query - Additional query parameters, each with a leading `&`.
   */
  async update(step: string, path: string, changes: object, query = ''): Promise<void> {
    const { Version, Spec } = await this.prepare(`GET ${path}`);
    const line = `POST ${path}/update?version=${Version.Index}${query}`;
    await this.step(step, line, { ...Spec, ...changes });
  }

  /** Masks `id` as `<name>`, so that the comparison notices a reference to the wrong object. */
  name(id: string, name: string): void {
    this.#names.set(id, name);
  }

  #collect({ body, ...rest }: Answer): void {
    if (this.answers.some(({ step }) => step === rest.step)) {
      throw new Error(`The script has two steps "${rest.step}"`);
    }
    this.answers.push(body === undefined ? rest : { ...rest, body: this.#masked(body, '') });
  }

  #masked(value: unknown, path: string): unknown {
    if (VARIABLE_FIELDS.some((field) => field.test(path))) return `<${typeof value}>`;
    if (typeof value === 'string') return this.#maskedText(value);
    if (typeof value !== 'object' || value === null) return value;
    if (Array.isArray(value)) {
      const items = value.map((item) => this.#masked(item, path));
      return items.sort((a, b) => sortKey(a, path).localeCompare(sortKey(b, path)));
    }
    return Object.fromEntries(
      Object.entries(value).map(([key, item]) => [
        this.#maskedText(key),
        this.#masked(item, `${path}.${key}`),
      ]),
    );
  }

  #maskedText(value: string): string {
    let masked = value;
    for (const [id, name] of this.#names) masked = masked.replaceAll(id, `<${name}>`);
    for (const [pattern, mask] of PATTERNS) masked = masked.replaceAll(pattern, mask);
    return masked;
  }

  async #send(line: string, body?: unknown): Promise<{ status: number; body?: unknown }> {
    const [, method, path] = /^(\w+) (.*)$/.exec(line) ?? [];
    const sent = request({
      socketPath: this.socket,
      method,
      path: encodeURI(`/v${this.#apiVersion}${path}`),
      headers: { 'content-type': 'application/json' },
    });
    sent.end(JSON.stringify(body)?.replaceAll(/"<int64 (-?\d+)>"/g, '$1'));
    const [response] = (await once(sent, 'response')) as [IncomingMessage];
    const status = response.statusCode ?? 0;
    const json = (await text(response)).replaceAll(LONG_INTEGER, (digits) => `"${int64(digits)}"`);
    return json === '' ? { status } : { status, body: JSON.parse(json) };
  }
}

/**
 * Returns the key that orders a masked list item, or '' if the list keeps its order. The engine
 * orders objects by their random IDs. Separate steps compare the order of networks.
 */
function sortKey(item: unknown, path: string): string {
  const { Slot, Spec, Name, NetworkID, Network } = Object(item);
  if (path === '') return String(Slot ?? Spec?.Name ?? Name);
  return /\.(?:VirtualIPs|NetworksAttachments)$/.test(path) ? (NetworkID ?? Network.ID) : '';
}
