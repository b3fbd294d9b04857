// Serves the real page with the real routes on loopback, but from states that a test supplies.
import { EventEmitter, on } from 'node:events';
import { SILENT_LOG } from '../../../../src/core/capabilities.ts';
import {
  type DashboardSource,
  dashboardApp,
} from '../../../../src/features/dashboard/node/dashboard-app.ts';
import { loadDashboardPage } from '../../../../src/features/dashboard/node/dashboard-page.ts';
import { type HttpServer, serveHttp } from '../../../../src/io/http/http-server.ts';
import { SYSTEM_CLOCK } from '../../../../src/io/system.ts';
import type {
  DashboardState,
  Edge,
  LogMessage,
  Refusal,
} from '../../../../src/protocol/dashboard-types.ts';
import type { RecordedFlow } from '../../../../src/protocol/messages/flow-record.ts';
import { flowMatcher } from '../../../../src/protocol/messages/flow-terms.ts';

const TOKEN = 'simulated-token';
/** Interval of the state's repetition, as in a real agent. */
const UPDATE_MS = 1_000;
const FILES = loadDashboardPage();

/** Agent whose cluster is a value. */
export class SimulatedAgent {
  readonly #changes = new EventEmitter().setMaxListeners(0);
  readonly #lines: LogMessage[] = [];
  #state: DashboardState;
  #server: HttpServer | undefined;
  #timer: NodeJS.Timeout | undefined;
  #port = 0;

  constructor(state: DashboardState) {
    this.#state = state;
  }

  /** URL of the page without the token. */
  get origin(): string {
    return `http://127.0.0.1:${this.#port}/`;
  }

  /** URL that `weft dashboard` would print. */
  get url(): string {
    return `${this.origin}#token=${TOKEN}`;
  }

  /** Starts to listen. A second start uses the same port. */
  async start(): Promise<void> {
    const app = dashboardApp({
      clock: SYSTEM_CLOCK,
      log: SILENT_LOG,
      source: this.#source(),
      files: await FILES,
      acceptsHost: () => true,
      admit: async (token) => (token === TOKEN ? new AbortController().signal : undefined),
    });
    this.#server = await serveHttp(app.fetch, { kind: 'tcp', host: '127.0.0.1', port: this.#port });
    this.#port = this.#server.port!;
    this.#timer = setInterval(() => this.show(this.#state), UPDATE_MS);
  }

  /** Stops sending states, but keeps the connections open, like a broken tunnel. */
  freeze(): void {
    clearInterval(this.#timer);
  }

  async stop(): Promise<void> {
    this.freeze();
    await this.#server?.close();
  }

  /** Sends a state to all pages. */
  show(state: DashboardState): void {
    this.#state = {
      ...state,
      ages: { ...state.ages, nodesAtMs: Date.now(), managerAtMs: Date.now() },
    };
    this.#changes.emit('state', this.#state);
  }

  /** Appends a line to the log of every service. */
  print(text: string, atMs: number = Date.now()): void {
    const line = { kind: 'line', atMs, task: 'api.2', stream: 'stdout', text } as const;
    this.#lines.push(line);
    this.#changes.emit('line', line);
  }

  async *#follow<Item>(event: string, past: Item[], signal: AbortSignal): AsyncGenerator<Item> {
    const later = on(this.#changes, event, { signal });
    yield* past;
    try {
      for await (const [item] of later) yield item;
    } catch (error) {
      if (!signal.aborted) throw error;
    }
  }

  #source(): DashboardSource {
    return {
      states: (signal) => this.#follow('state', [this.#state], signal),
      logs: (_, signal) => this.#follow('line', this.#lines.slice(-100), signal),
      nodeDetails: async (nodeId) => ({
        reportedAtMs: Date.now(),
        packetPath: 'fast path',
        paths: this.#state.nodes
          .filter(({ id }) => id !== nodeId)
          .map(({ name, state }) => ({
            peer: name,
            state,
            mtuBytes: 1500,
            rttMs: 0.21,
            lossRatio: 0,
          })),
        drops: { 'no-backend': 12, 'unknown-destination': 1_840 },
      }),
      searchFlows: async (terms) => ({
        flows: [...this.#state.refusals, ...this.#state.edges]
          .map(recordOf)
          .filter(flowMatcher(terms)),
        missing: this.#state.nodes
          .filter(({ state }) => state === 'down')
          .map(({ name }) => ({
            node: name,
            reason: `The flows of ${name} are missing: it is down.`,
          })),
      }),
      explain: async ({ from, to }) => ({
        isAllowed: false,
        explanation: [`Service ${to} accepts only api and worker.`, `No rule allows ${from}.`],
        command: `weft service update --allow-from-add ${from} ${to}`,
      }),
    };
  }
}

function recordOf(traffic: Edge | Refusal, index: number): RecordedFlow {
  const side = (name: string) =>
    ({ kind: 'task', name, service: name, task: `${name}.1`, address: '10.0.1.7' }) as const;
  const port = Number.parseInt('port' in traffic ? traffic.port : traffic.ports[0]!, 10);
  const outcome =
    'port' in traffic
      ? ({
          verdict: 'refused',
          reason: traffic.reason,
          rule: traffic.rule,
          sentBytes: 74,
          receivedBytes: 0,
        } as const)
      : ({
          verdict: 'accepted',
          reason: 'default',
          end: 'closed',
          sentBytes: 1_480,
          receivedBytes: 28_300,
          connectMs: traffic.connectMs,
        } as const);
  return {
    id: `f${index}`,
    time: new Date(Date.now() - index * 300).toISOString(),
    node: 'node-1',
    nodeId: 'n0',
    network: 'shop',
    protocol: 'tcp',
    source: side(traffic.from.name),
    destination: { ...side(traffic.to.name), port },
    durationMs: 14,
    ...outcome,
  };
}
