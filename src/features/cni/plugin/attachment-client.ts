import { type Backoff, backoffMs } from '../../../core/backoff.ts';
import { parseJson } from '../../../core/json-values.ts';
import { formatQuery, jsonHeaders, sendRequest } from '../../../io/http/http-request.ts';
import type { Api } from '../../../protocol/api-routes.ts';
import { type AnySent, type Output, type Sent, splitRequest } from '../../../protocol/route.ts';
import { CniError, type CniFailure } from '../calls/cni-error.ts';
import { valueAt } from '../calls/json-fields.ts';

const RETRY: Backoff = [25, 400];
/** Errors of a socket path that no restart of the agent can end. */
const LASTING_ERRORS: readonly unknown[] = ['EACCES', 'EPERM', 'ENOTDIR', 'ELOOP', 'EINVAL'];

const FAILURES: Readonly<Record<number, CniFailure>> = {
  400: 'invalidConfig',
  404: 'invalidConfig',
  409: 'conflict',
  503: 'tryAgainLater',
};

/** Failure of a request that got no complete response. */
export class NoResponseError extends CniError {}

export interface ClientOptions {
  /** Timeout of all the client's requests together. */
  readonly timeoutMs: number;
  /** False to give up on an absent or busy agent after one attempt. */
  readonly shouldRetry: boolean;
}

/** Client of the agent's attachment routes. All routes are idempotent, so any request may repeat. */
export class AttachmentClient {
  readonly #socketPath: string;
  readonly #options: ClientOptions;
  readonly #deadline: AbortSignal;

  constructor(socketPath: string, options: ClientOptions) {
    this.#socketPath = socketPath;
    this.#options = options;
    this.#deadline = AbortSignal.timeout(options.timeoutMs);
  }

  /** @throws {CniError} if the agent refuses the request, or does not serve it in time */
  async send<Request extends keyof Api>(
    request: Request,
    sent: Sent<Api[Request]>,
  ): Promise<Output<Api[Request]>> {
    let previous: CniError | undefined;
    for (let failures = 1; ; failures += 1) {
      try {
        return (await this.#attempt(request, sent)) as Output<Api[Request]>;
      } catch (error) {
        if (!(error instanceof CniError) || error.detail.code !== 'tryAgainLater') throw error;
        // The deadline cuts the last attempt short, so the attempt before has the better reason.
        if (this.#deadline.aborted) throw previous ?? error;
        if (!this.#options.shouldRetry) throw error;
        previous = error;
      }
      await new Promise((resolve) => setTimeout(resolve, backoffMs(RETRY, failures)));
    }
  }

  async #attempt(request: string, sent: AnySent): Promise<unknown> {
    const { status, text } = await this.#exchange(request, sent);
    const json = parseJson(text);
    if (status === 204 || (status < 300 && json !== undefined)) return json;
    const message = valueAt(json, 'message');
    if (typeof message === 'string')
      throw new CniError(message, { code: FAILURES[status] ?? 'internal' });
    throw new CniError(
      `Cannot use the response of ${this.#socketPath} with status ${status}: ` +
        'expected a weft agent that supports CNI',
      { code: 'internal' },
    );
  }

  async #exchange(
    request: string,
    { query, body }: AnySent,
  ): Promise<{ status: number; text: string }> {
    const [method, path] = splitRequest(request);
    const json = body === undefined ? undefined : JSON.stringify(body);
    try {
      const response = await sendRequest({
        server: { kind: 'unix', path: this.#socketPath },
        method,
        path: path + formatQuery(query ?? {}),
        headers: jsonHeaders(json),
        body: json,
        signal: this.#deadline,
      });
      let text = '';
      for await (const chunk of response.setEncoding('utf8')) text += chunk;
      return { status: response.statusCode ?? 0, text };
    } catch (cause) {
      const { code, message } = cause as NodeJS.ErrnoException;
      const reason = this.#deadline.aborted
        ? `no response within ${this.#options.timeoutMs / 1_000} s`
        : (code ?? message);
      throw new NoResponseError(`Cannot reach the weft agent at ${this.#socketPath}: ${reason}`, {
        code: LASTING_ERRORS.includes(code) ? 'ioFailure' : 'tryAgainLater',
        cause,
      });
    }
  }
}
