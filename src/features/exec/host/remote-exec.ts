import type { Socket } from 'node:net';
import type { Duplex } from 'node:stream';
import { errorText } from '../../../core/coded-error.ts';
import { abortable } from '../../../core/promises.ts';
import type { Scope } from '../../../core/scope.ts';
import { taskName } from '../../../manager/state/lookup.ts';
import type { TaskRecord } from '../../../manager/state/records.ts';
import { encodeFrame, STDERR, STDIN } from '../../../protocol/docker/docker-frames.ts';
import type { ExecCommand, TerminalSize } from '../../../protocol/docker/exec-command.ts';
import { ManagerError } from '../../../protocol/http/manager-error.ts';
import { ExecChannel } from '../exec-channel.ts';
import { execAction } from '../manager/exec-targets.ts';

/** Exit codes of a command that did not start, as in Docker, and of a lost one, as in ssh. */
const NOT_STARTED = 126;
const LOST = 255;
const CLIENT_PROBE_MS = 1_000;

export interface ExecPlan {
  readonly task: TaskRecord;
  readonly hostname: string;
  readonly command: ExecCommand;
  /** Streams that the client wants, by the types of their frames. */
  readonly outputs: readonly number[];
}

/** One command of the exec API: joins its client to the node that runs it, and keeps the result. */
export class RemoteExec {
  readonly plan: ExecPlan;
  state: 'created' | 'running' | 'ended' = 'created';
  exitCode: number | undefined;
  #size: TerminalSize | undefined;
  #channel: ExecChannel | undefined;
  #hasStarted = false;

  constructor(plan: ExecPlan) {
    this.plan = plan;
    this.#size = plan.command.size;
  }

  resize(size: TerminalSize): void {
    this.#size = size;
    this.#channel?.send({ kind: 'resize', size });
  }

  /** Runs the command on a hijacked connection, where a failure becomes the last line of output. */
  async attach(client: Socket, connecting: Promise<Duplex>, scope: Scope): Promise<void> {
    const probe = (): void => {
      void isPresent(client);
      scope.after(CLIENT_PROBE_MS, probe);
    };
    probe();
    client.once('close', () => void scope.close());
    if (client.destroyed) void scope.close();
    const failure = await this.#run(connecting, scope, client);
    const newline = this.plan.command.hasTerminal ? '\r\n' : '\n';
    if (failure === undefined) client.end();
    else client.end(this.#encode(STDERR, `weft: ${failure}${newline}`));
    client.resume();
  }

  /** Runs the command without a client. Returns once it has started, or the reason why not. */
  detach(connecting: Promise<Duplex>, scope: Scope): Promise<string | undefined> {
    return new Promise((resolve) => {
      void this.#run(connecting, scope, undefined, () => resolve(undefined)).then(resolve);
    });
  }

  /** Sets the exit code and closes `scope`. Returns the message of a failure. */
  async #run(
    connecting: Promise<Duplex>,
    scope: Scope,
    client: Socket | undefined,
    onStarted = (): void => {},
  ): Promise<string | undefined> {
    const { task, hostname } = this.plan;
    this.state = 'running';
    try {
      const channel = new ExecChannel(await abortable(connecting, scope.signal), scope);
      this.exitCode = await this.#relay(channel, client, onStarted);
      return undefined;
    } catch (error) {
      this.exitCode = this.#hasStarted ? LOST : NOT_STARTED;
      if (error instanceof ManagerError) return error.message;
      const action = this.#hasStarted
        ? `Lost the command in ${taskName(task)}`
        : `Cannot ${execAction(task)}`;
      return `${action} on node ${hostname}: ${errorText(error)}`;
    } finally {
      this.state = 'ended';
      this.#channel = undefined;
      void scope.close();
    }
  }

  async #relay(
    channel: ExecChannel,
    client: Socket | undefined,
    onStarted: () => void,
  ): Promise<number> {
    const { command, outputs } = this.plan;
    this.#channel = channel;
    const size = command.hasTerminal ? this.#size : undefined;
    channel.send({ kind: 'run', ...command, size, isDetached: client === undefined });
    void copyInput(command.hasInput ? client : undefined, channel).then((isComplete) => {
      // A terminal cannot be half closed.
      if (isComplete && !command.hasTerminal) channel.send({ kind: 'endInput' });
    });
    for await (const message of channel.receive()) {
      if (message.kind === 'exited') return message.exitCode;
      if (message.kind === 'failed') throw new Error(message.reason);
      if (message.kind === 'started') {
        this.#hasStarted = true;
        onStarted();
      } else if (message.kind === 'data') {
        const target = outputs.includes(message.stream) ? client : undefined;
        channel.pass(message, target, this.#encode(message.stream, message.bytes));
      }
    }
    throw new Error('its agent has closed the connection');
  }

  #encode(stream: number, bytes: Uint8Array | string): Uint8Array | string {
    return this.plan.command.hasTerminal ? bytes : encodeFrame(stream, bytes);
  }
}

/** Returns false if the client is gone, because the command must not take its input for complete. */
async function copyInput(client: Socket | undefined, channel: ExecChannel): Promise<boolean> {
  if (client === undefined) return true;
  try {
    const chunks = client.iterator({ destroyOnReturn: false });
    for await (const bytes of chunks) await channel.write(STDIN, bytes);
    return await isPresent(client);
  } catch {
    return false;
  }
}

/** Tells a closed unix socket from a half-closed one by an empty write, whose failure closes it. */
async function isPresent(client: Socket): Promise<boolean> {
  if (!client.writable || client.writableLength > 0) return client.writable;
  return await new Promise((resolve) => client.write('', (error) => resolve(!error)));
}
