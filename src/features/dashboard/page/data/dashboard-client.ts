// Requests the routes that `core/dashboard-types.ts` describes.
import { escapeControls, escapeControlsInLines } from '../../../../core/control-characters.ts';
import { LineSplitter } from '../../../../core/json-lines.ts';

const RETRY_MS = 1_000;
const LINE_CHARS_MAX = 256 * 1024 * 1024;
/** Timeout of a request that is not a stream. */
const REQUEST_TIMEOUT_MS = 15_000;

/** Error that the agent has answered with. */
export class AgentError extends Error {
  readonly status: number;

  constructor(status: number, message: string) {
    super(message);
    this.status = status;
  }
}

/** Receiver of a stream of newline-delimited JSON. */
export interface StreamListener<Message> {
  /** Receives the messages of one chunk. `isFirst` marks the first call after each connect. */
  onMessages(messages: readonly Message[], isFirst: boolean): void;
  /** Receives the error that has ended a connection, if any. The client then connects again. */
  onError(error: unknown): void;
  /** Timeout after which a silent connection counts as lost. */
  readonly silenceMs?: number;
}

export function describeError(error: unknown): string {
  return error instanceof AgentError ? error.message : 'The agent does not answer.';
}

/** Client of the agent that serves the page. */
export class DashboardClient {
  readonly #token: string;

  constructor(token: string) {
    this.#token = token;
  }

  /** @throws {AgentError} if the agent answers with an error */
  async get<Body>(path: string, signal: AbortSignal): Promise<Body> {
    const limited = AbortSignal.any([signal, AbortSignal.timeout(REQUEST_TIMEOUT_MS)]);
    return parse(await (await this.#open(path, limited)).text());
  }

  /**
   * Reads a stream, and opens it again when it ends, until the returned function is called. A
   * hidden tab closes its streams, because a browser allows only six connections to the agent.
   */
  follow<Message>(path: string, listener: StreamListener<Message>): () => void {
    let current = new AbortController();
    const restart = (): void => {
      current.abort();
      current = new AbortController();
      if (!document.hidden) void this.#keepReading(path, listener, current.signal);
    };
    document.addEventListener('visibilitychange', restart);
    restart();
    return () => {
      document.removeEventListener('visibilitychange', restart);
      current.abort();
    };
  }

  async #keepReading<Message>(path: string, listener: StreamListener<Message>, stop: AbortSignal) {
    while (!stop.aborted) {
      const error = await this.#read(path, listener, stop).catch((reason: unknown) => reason);
      if (stop.aborted) return;
      listener.onError(error);
      if (error instanceof AgentError && error.status === 401) return;
      await new Promise((resolve) => setTimeout(resolve, RETRY_MS));
    }
  }

  async #read<Message>(path: string, listener: StreamListener<Message>, stop: AbortSignal) {
    const connection = new AbortController();
    let watchdog: number | undefined;
    const expectData = (): void => {
      clearTimeout(watchdog);
      if (listener.silenceMs) watchdog = setTimeout(() => connection.abort(), listener.silenceMs);
    };
    try {
      expectData();
      const { body } = await this.#open(path, AbortSignal.any([stop, connection.signal]));
      const reader = body?.getReader();
      const splitter = new LineSplitter(LINE_CHARS_MAX);
      let isFirst = true;
      for (let chunk = await reader?.read(); chunk?.value; chunk = await reader?.read()) {
        expectData();
        const lines = [...splitter.take(chunk.value)];
        // The first call announces the connection, even if no message follows.
        if (lines.length === 0 && !isFirst) continue;
        listener.onMessages(lines.map(parse<Message>), isFirst);
        isFirst = false;
      }
    } finally {
      clearTimeout(watchdog);
      connection.abort();
    }
  }

  async #open(path: string, signal: AbortSignal): Promise<Response> {
    const headers = { authorization: `Bearer ${this.#token}` };
    // The relative URL also works below the path of a reverse proxy.
    const response = await fetch(`api/${path}`, { headers, signal, cache: 'no-store' });
    if (response.ok) return response;
    const { message } = await response.json().catch(() => ({}));
    const text = message ?? `The request failed with status ${response.status}.`;
    throw new AgentError(response.status, escapeControls(String(text)));
  }
}

/** Parses JSON, and makes control characters visible. They could reverse text or alter a paste. */
function parse<Body>(json: string): Body {
  if (escapeControls(json) === json && !/\\[ubfnrt]/.test(json)) return JSON.parse(json);
  return JSON.parse(json, (key, value) => {
    if (typeof value !== 'string') return value;
    return key === 'text' ? escapeControlsInLines(value) : escapeControls(value);
  });
}
