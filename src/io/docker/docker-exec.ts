import type { Duplex } from 'node:stream';
import { setTimeout as delay } from 'node:timers/promises';
import { readFrames, STDERR, STDOUT } from '../../protocol/docker/docker-frames.ts';
import type { ExecCommand, TerminalSize, WriteOutput } from '../../protocol/docker/exec-command.ts';
import type { HttpRequestOptions } from '../http/http-client.ts';

/** The engine's record of a command can lag behind its stream, and no request waits for it. */
const STATE_POLL_MS = 50;
const STATE_POLLS_MAX = 200;
/** Keys that nobody types. By default, the engine withholds Ctrl-P, and detaches at Ctrl-Q. */
const DETACH_KEYS = 'ctrl-@,ctrl-^,ctrl-\\,ctrl-^,ctrl-@';

interface ExecState {
  readonly Pid?: number;
  readonly ExitCode?: number | null;
}

/** Connection to a server of Docker's exec API. */
export interface ExecServer {
  json(
    method: string,
    path: string,
    parts?: Pick<HttpRequestOptions, 'query' | 'body'>,
  ): Promise<unknown>;
  upgrade(method: string, path: string, protocol: 'tcp', body: object): Promise<Duplex>;
}

/** Client of one command in Docker's exec API, which the engine and a manager serve. */
export class DockerExec {
  /** Connection of the command. Ending it closes only standard input. */
  readonly input: Duplex;
  readonly #http: ExecServer;
  readonly #path: string;
  readonly #hasTerminal: boolean;

  private constructor(http: ExecServer, path: string, input: Duplex, hasTerminal: boolean) {
    this.#http = http;
    this.#path = path;
    this.input = input;
    this.#hasTerminal = hasTerminal;
  }

  /** Throws the error of `http` if the server is unreachable or refuses the command. */
  static async start(
    http: ExecServer,
    container: string,
    command: ExecCommand,
  ): Promise<DockerExec> {
    const { hasTerminal, size } = command;
    const terminal = { Tty: hasTerminal, ConsoleSize: size && [size.rows, size.columns] };
    const body = {
      Cmd: command.argv,
      Env: command.env,
      User: command.user,
      WorkingDir: command.directory,
      AttachStdin: command.hasInput,
      AttachStdout: true,
      AttachStderr: true,
      DetachKeys: DETACH_KEYS,
      ...terminal,
    };
    const created = await http.json('POST', `/containers/${container}/exec`, { body });
    const path = `/exec/${(created as { readonly Id: string }).Id}`;
    const socket = await http.upgrade('POST', `${path}/start`, 'tcp', terminal);
    const exec = new DockerExec(http, path, socket, hasTerminal);
    if (size !== undefined) exec.resize(size); // Engines before API 1.42 ignore `ConsoleSize`.
    return exec;
  }

  resize({ rows, columns }: TerminalSize): void {
    const query = { h: rows, w: columns };
    // The server refuses this once the command has ended.
    this.#http.json('POST', `${this.#path}/resize`, { query }).catch(() => {});
  }

  /** @throws {Error} if the connection ends before the command, or the server has forgotten it */
  async finish(write: WriteOutput): Promise<number> {
    if (this.#hasTerminal) for await (const bytes of this.input) await write(STDOUT, bytes);
    else {
      for await (const { type, payload } of readFrames(this.input)) {
        await write(type === STDOUT ? STDOUT : STDERR, payload);
      }
    }
    const { ExitCode } = await this.#until((state) => typeof state.ExitCode === 'number');
    if (typeof ExitCode === 'number') return ExitCode;
    throw new Error('its output has ended, but it has not exited');
  }

  /** Returns the PID in the engine's namespace, or undefined if the command does not run. */
  async pid(): Promise<number | undefined> {
    const hasEnded = ({ ExitCode }: ExecState): boolean => typeof ExitCode === 'number';
    const state = await this.#until((one) => hasEnded(one) || Boolean(one.Pid));
    return hasEnded(state) ? undefined : state.Pid || undefined;
  }

  async #until(isReached: (state: ExecState) => boolean): Promise<ExecState> {
    for (let polls = 0; ; polls += 1) {
      const state = (await this.#http.json('GET', `${this.#path}/json`)) as ExecState;
      if (isReached(state) || polls === STATE_POLLS_MAX) return state;
      await delay(STATE_POLL_MS);
    }
  }
}
