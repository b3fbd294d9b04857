import type { Duplex } from 'node:stream';
import type { Scope } from '../../../core/scope.ts';
import type { LeaderProxy } from '../../../host/manager/leader-proxy.ts';
import { agreeToUpgrade } from '../../../io/http/upgrade.ts';
import { SYSTEM_RANDOM } from '../../../io/system.ts';
import { newSecret } from '../../../manager/state/ids.ts';
import { ManagerError } from '../../../protocol/http/manager-error.ts';
import type { NodeIdentity, Peer } from '../../../protocol/pki/node-identity.ts';
import type { ExecRequest } from '../../../protocol/session-protocol.ts';
import { EXEC_PATH, EXEC_PROTOCOL } from '../exec-channel.ts';
import type { ExecPlan } from './remote-exec.ts';

/** Timeout for a node's connection, from the leader's answer. It includes a slow TLS handshake. */
const CONNECT_TIMEOUT_MS = 20_000;
/** Maximum length of the program and the user in an event. */
const NAME_CHARS_MAX = 256;

interface Expected {
  readonly nodeId: string | undefined;
  readonly resolve: (socket: Duplex) => void;
}

/** Connections that nodes open to this manager, one for each command. */
export class ExecConnections {
  /** Awaited connections by their unguessable path. BOUNDED by the commands of the exec API. */
  readonly #expected = new Map<string, Expected>();

  /** Asks the leader to send the task's node here. Closing `scope` ends the wait and the result. */
  async open(
    leader: Pick<LeaderProxy, 'session'>,
    own: NodeIdentity,
    { task, command }: ExecPlan,
    scope: Scope,
  ): Promise<Duplex> {
    const requestId = newSecret(SYSTEM_RANDOM);
    const path = `${EXEC_PATH}${requestId}`;
    const { promise, resolve, reject } = Promise.withResolvers<Duplex>();
    this.#expected.set(path, { nodeId: task.nodeId, resolve });
    scope.defer(() => {
      this.#expected.delete(path);
      promise.then(
        (socket) => socket.destroy(),
        () => {},
      );
    });
    const request: ExecRequest = {
      requestId,
      taskId: task.id,
      program: command.argv[0]?.slice(0, NAME_CHARS_MAX) ?? '',
      ...(command.user === undefined ? {} : { user: command.user.slice(0, NAME_CHARS_MAX) }),
    };
    const answer = await leader.session(
      new Request('https://manager/weft/v1/exec', {
        method: 'POST',
        body: JSON.stringify(request),
      }),
      { peer: { kind: 'node', identity: own } },
    );
    if (!answer.ok) {
      const { message } = (await answer.json()) as { readonly message: string };
      throw new ManagerError({ code: 'UNAVAILABLE' }, message);
    }
    const late = `it has not connected to this manager within ${CONNECT_TIMEOUT_MS / 1_000} s`;
    scope.after(CONNECT_TIMEOUT_MS, () => reject(new Error(late)));
    return await promise;
  }

  /** Takes an upgraded connection. Responds with 403 unless it is awaited from that very node. */
  accept(path: string, socket: Duplex, peer: Peer): void {
    const expected = this.#expected.get(path);
    if (
      expected === undefined ||
      peer.kind !== 'node' ||
      peer.identity.nodeId !== expected.nodeId
    ) {
      socket.end('HTTP/1.1 403 Forbidden\r\nConnection: close\r\n\r\n', () => socket.destroy());
      return;
    }
    this.#expected.delete(path);
    agreeToUpgrade(socket, EXEC_PROTOCOL);
    expected.resolve(socket);
  }
}
