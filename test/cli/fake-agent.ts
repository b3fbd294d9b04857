// Fake agent that serves canned responses on a Unix socket, and a helper that runs the CLI against
// it.
import { mkdtempSync, rmSync } from 'node:fs';
import { createServer, type IncomingMessage, type ServerResponse } from 'node:http';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { setImmediate as turn } from 'node:timers/promises';
import type { ProcessTerminal } from '../../src/cli/common/terminal.ts';
import type { RunAgent } from '../../src/cli/host/agent-command.ts';
import { main } from '../../src/cli/main.ts';
import { parseExactJson } from '../../src/core/int64.ts';

/** Request that the fake agent received, in the form that tests compare. */
export interface Recorded {
  readonly request: string;
  readonly query?: Readonly<Record<string, string>>;
  readonly body?: unknown;
}

/**
 * Route handler. Receives the route's request count, and returns a JSON value or writes the
 * response itself.
 */
type Handler = (times: number, response: ServerResponse) => unknown;
export type Routes = Readonly<Record<string, unknown>>;

/** Error response in the format of Docker's API. */
export class Refusal {
  readonly status: number;
  readonly message: string;

  constructor(status: number, message: string) {
    this.status = status;
    this.message = message;
  }
}

export interface FakeAgent {
  readonly socket: string;
  readonly host: string;
  readonly requests: Recorded[];
}

interface Owner {
  readonly teardown: (undo: () => void | Promise<void>) => void;
}

/** Serves `routes`, keyed like `GET /nodes`, until the test ends. Other requests get status 404. */
export async function startFakeAgent(
  t: Owner,
  routes: Routes,
  onRequest: (request: IncomingMessage) => void = () => {},
): Promise<FakeAgent> {
  const directory = mkdtempSync(join(tmpdir(), 'weft-cli-'));
  const socket = join(directory, 'agent.sock');
  const requests: Recorded[] = [];
  const times = new Map<string, number>();
  const server = createServer((request, response) => {
    onRequest(request);
    void (async () => {
      const recorded = await record(request);
      requests.push(recorded);
      const count = (times.get(recorded.request) ?? 0) + 1;
      times.set(recorded.request, count);
      const route =
        recorded.request in routes
          ? routes[recorded.request]
          : new Refusal(404, `${recorded.request} not found`);
      const answer = typeof route === 'function' ? (route as Handler)(count, response) : route;
      if (response.headersSent || response.destroyed) return;
      if (answer instanceof Refusal) {
        response.writeHead(answer.status, { 'content-type': 'application/json' });
        response.end(JSON.stringify({ message: answer.message }));
      } else {
        response.end(answer === undefined ? undefined : JSON.stringify(answer));
      }
    })();
  });
  await new Promise<void>((fulfil) => server.listen(socket, fulfil));
  t.teardown(async () => {
    await new Promise((fulfil) => {
      server.close(fulfil);
      server.closeAllConnections();
    });
    rmSync(directory, { recursive: true });
  });
  return { socket, host: `unix://${socket}`, requests };
}

async function record(request: IncomingMessage): Promise<Recorded> {
  let text = '';
  for await (const chunk of request.setEncoding('utf8')) text += chunk;
  const url = new URL(request.url ?? '/', 'http://agent');
  const query = Object.fromEntries(url.searchParams);
  return {
    request: `${request.method} ${url.pathname}`,
    ...(Object.keys(query).length === 0 ? {} : { query }),
    ...(text === '' ? {} : { body: parseExactJson(text) }),
  };
}

/** Fixed time that every run of {@link weft} sees: 2026-01-01T00:00:00Z. */
export const NOW_MS: number = Date.UTC(2026, 0, 1);

/** Returns the time `seconds` before {@link NOW_MS} in RFC 3339 format. */
export function secondsAgo(seconds: number): string {
  return new Date(NOW_MS - seconds * 1_000).toISOString();
}

export interface WeftOptions {
  readonly env?: Readonly<Record<string, string>>;
  readonly isInteractive?: boolean;
  readonly redirectedInput?: 'pipe' | 'file';
  /** File contents by absolute path; `-` is standard input. The working directory is /home/user. */
  readonly files?: Readonly<Record<string, string | Uint8Array>>;
  /** Text that the user types at a prompt for a secret. */
  readonly secret?: string;
  /** Text that the user types at any other prompt. */
  readonly answer?: string;
  /** Number of the sleep during which the user presses Ctrl-C, counted from 1. */
  readonly interruptAt?: number;
  /** Callback that receives the binary output. */
  readonly onBytes?: (bytes: Uint8Array) => void;
  /** Callback that receives a function which simulates Ctrl-C. */
  readonly onInterrupt?: (interrupt: () => void) => void;
  readonly runAgent?: RunAgent;
  /** Clock that the command reads, and advances by its sleeps. */
  readonly clock?: { epochMs(): number; advance(ms: number): Promise<void> };
}

export interface WeftResult {
  readonly code: number;
  readonly stdout: string;
  readonly stderr: string;
  /** Number of times that the command slept. */
  readonly sleeps: number;
}

/** Runs one command line in this process. Sleeps return immediately, and by default take no time. */
export async function weft(
  agent: FakeAgent | undefined,
  argv: readonly string[],
  options: WeftOptions = {},
): Promise<WeftResult> {
  let stdout = '';
  let stderr = '';
  let sleeps = 0;
  let interrupt: (() => void) | undefined;
  const terminal: ProcessTerminal = {
    write: (text) => {
      stdout += text;
    },
    writeBytes: (bytes) => {
      options.onBytes?.(Uint8Array.from(bytes));
    },
    writeError: (text) => {
      stderr += text;
    },
    drained: () => Promise.resolve(),
    streams: () => process,
    requireOutput: () => {},
    redirectedInput: () => options.redirectedInput,
    isInteractive: options.isInteractive === true,
    env: { ...(agent === undefined ? {} : { WEFT_HOST: agent.host }), ...options.env },
    hostname: 'this-host',
    directory: '/home/user',
    readFile: async (path) => {
      const text = options.files?.[path];
      return typeof text === 'string' ? new TextEncoder().encode(text) : text;
    },
    readSecret: async (prompt) => {
      stderr += prompt;
      return options.secret ?? '';
    },
    readLine: async (prompt) => {
      stderr += prompt;
      return options.answer ?? '';
    },
    epochMs: () => options.clock?.epochMs() ?? NOW_MS,
    nowMs: () => options.clock?.epochMs() ?? 0,
    sleep: async (ms) => {
      sleeps += 1;
      if (sleeps === options.interruptAt) interrupt?.();
      await (options.clock?.advance(ms) ?? turn());
    },
    onInterrupt: (listener) => {
      interrupt = listener;
      options.onInterrupt?.(listener);
      return () => {
        interrupt = undefined;
      };
    },
  };
  const code = await main(argv, terminal, options.runAgent);
  return { code, stdout, stderr, sleeps };
}

/** Joins `texts` into one string, with a newline after each. */
export function lines(...texts: readonly string[]): string {
  return texts.map((text) => `${text}\n`).join('');
}
