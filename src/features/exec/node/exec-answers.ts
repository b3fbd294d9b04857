import { errorText } from '../../../core/coded-error.ts';
import { splitHostPort } from '../../../core/net/ip.ts';
import type { Scope } from '../../../core/scope.ts';
import { connectUpgraded } from '../../../io/http/upgrade.ts';
import type { Caller } from '../../../io/pki/tls-options.ts';
import { tlsClientOptions } from '../../../io/pki/tls-options.ts';
import type { ExecCommand } from '../../../protocol/docker/exec-command.ts';
import { MANAGER_PORT } from '../../../protocol/manager-port.ts';
import { PEER_ROUTES } from '../../../protocol/peer-routes.ts';
import type { ExecSessionMessage } from '../../../protocol/session-protocol.ts';
import type { RunningCommand } from '../../../runtime/exec/running-command.ts';
import { ExecChannel } from '../exec-channel.ts';

/** Maximum number of commands at once. Each holds up to 512 KiB of input, and four descriptors. */
const COMMANDS_MAX = 64;

export interface ExecAnswersDeps {
  readonly scope: Scope;
  readonly trust: () => Caller;
  readonly start: (taskId: string, command: ExecCommand) => Promise<RunningCommand>;
}

/**
 * Runs the commands that the leader announces on the session. The node connects to a manager for
 * each, so that no other node has a way to ask.
 */
export class ExecAnswers {
  readonly #deps: ExecAnswersDeps;
  #running = 0;

  constructor(deps: ExecAnswersDeps) {
    this.#deps = deps;
  }

  receive(request: ExecSessionMessage): void {
    const scope = this.#deps.scope.child();
    const answered = this.#answer(request, scope).catch((error: unknown) =>
      scope.failed(`connection to ${request.manager} for a command`, error, 'warn'),
    );
    this.#deps.scope.detach(
      'end of a command',
      answered.then(() => scope.close()),
    );
  }

  async #answer({ manager, requestId, taskId }: ExecSessionMessage, scope: Scope): Promise<void> {
    const socket = await connectUpgraded({
      ...splitHostPort(manager, MANAGER_PORT),
      options: tlsClientOptions(this.#deps.trust()),
      route: PEER_ROUTES.ExecConnect,
      id: requestId,
    });
    const channel = new ExecChannel(socket, scope);
    let started = Promise.resolve<RunningCommand | undefined>(undefined);
    try {
      // The manager closes the connection once it has the result. The loop must not wait for the
      // start, because unread heartbeats count as silence.
      for await (const message of channel.receive()) {
        if (message.kind === 'run') started = this.#run(taskId, message, channel, scope);
        const passed = started.then((command) => {
          if (message.kind === 'data') channel.pass(message, command?.input);
          else if (message.kind === 'resize') command?.resize(message.size);
          else if (message.kind === 'endInput') command?.input.end();
        });
        scope.detach('input of a command', passed);
      }
    } catch (error) {
      scope.log.info({ taskId, error: String(error) }, 'a command lost its client');
    }
  }

  /** Starts a command and reports its result. Closing `scope` ends it, unless it is detached. */
  async #run(
    taskId: string,
    request: ExecCommand & { readonly isDetached: boolean },
    channel: ExecChannel,
    scope: Scope,
  ): Promise<RunningCommand | undefined> {
    let isOver = false;
    const fail = (error: unknown): undefined => {
      this.#running -= 1;
      channel.send({ kind: 'failed', reason: errorText(error) });
    };
    this.#running += 1;
    if (this.#running > COMMANDS_MAX) return fail(`it runs ${COMMANDS_MAX} commands already`);
    const starting = this.#deps.start(taskId, request).catch(fail);
    scope.defer(async () => {
      if (!isOver && !request.isDetached) await (await starting)?.hangUp();
    });
    const command = await starting;
    if (command === undefined) return undefined;
    scope.log.info({ taskId, program: request.argv[0] }, 'running a command in a task');
    channel.send({ kind: 'started' });
    const exited = (exitCode: number): void => {
      isOver = true;
      this.#running -= 1;
      channel.send({ kind: 'exited', exitCode });
    };
    void command.finish((stream, bytes) => channel.write(stream, bytes)).then(exited, fail);
    return command;
  }
}
