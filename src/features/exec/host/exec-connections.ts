import type { Duplex } from 'node:stream';
import type { Scope } from '../../../core/scope.ts';
import type { Upgrade, UpgradeReceiver } from '../../../io/http/upgrade.ts';
import { SYSTEM_RANDOM } from '../../../io/system.ts';
import { newSecret } from '../../../manager/state/ids.ts';
import { PEER_ROUTES } from '../../../protocol/peer-routes.ts';
import type { ExecRequest } from '../../../protocol/session-protocol.ts';
import type { ExecPlan } from './remote-exec.ts';

/** Timeout for a node's connection, from the leader's answer. It includes a slow TLS handshake. */
const CONNECT_TIMEOUT_MS = 20_000;
/** Maximum length of the program and the user in an event. */
const NAME_CHARS_MAX = 256;

/** Connections that nodes open to this manager, one for each command. */
export class ExecConnections implements Upgrade {
  readonly route = PEER_ROUTES.ExecConnect;
  /** Awaited connections by their unguessable ID. BOUNDED by the commands of the exec API. */
  readonly #expected = new Map<string, UpgradeReceiver>();

  /** Asks the leader to send the task's node here. Closing `scope` ends the wait and the result. */
  async open(
    ask: (request: ExecRequest) => Promise<void>,
    { task, command }: ExecPlan,
    scope: Scope,
  ): Promise<Duplex> {
    const requestId = newSecret(SYSTEM_RANDOM);
    const { promise, resolve, reject } = Promise.withResolvers<Duplex>();
    const take = (socket: Duplex): void => {
      this.#expected.delete(requestId);
      resolve(socket);
    };
    this.#expected.set(requestId, { nodeId: task.nodeId, take });
    scope.defer(() => {
      this.#expected.delete(requestId);
      promise.then(
        (socket) => socket.destroy(),
        () => {},
      );
    });
    await ask({
      requestId,
      taskId: task.id,
      program: command.argv[0]?.slice(0, NAME_CHARS_MAX) ?? '',
      ...(command.user === undefined ? {} : { user: command.user.slice(0, NAME_CHARS_MAX) }),
    });
    const late = `it has not connected to this manager within ${CONNECT_TIMEOUT_MS / 1_000} s`;
    scope.after(CONNECT_TIMEOUT_MS, () => reject(new Error(late)));
    return await promise;
  }

  readonly receiver = (id: string): UpgradeReceiver | undefined => this.#expected.get(id);
}
