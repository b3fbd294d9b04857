// Runs simulated nodes: `node control-agents.ts MANAGER:PORT TOKEN COUNT`.
//
// Each node opens a real session to the manager. Its tasks run no program and only report their
// states after a delay. The script prints `ready` when all nodes have joined, and exits when
// standard input closes.

import { SILENT_LOG } from '../../src/core/capabilities.ts';
import { newCertificateRequest } from '../../src/io/pki/node-key.ts';
import { systemScope } from '../../src/io/system.ts';
import { digestOfToken } from '../../src/manager/trust/join-tokens.ts';
import { requestJoin } from '../../src/node/session/join-client.ts';
import { SessionClient } from '../../src/node/session/session-client.ts';
import type {
  JoinRequest,
  LogRecord,
  NodeDescription,
} from '../../src/protocol/session-protocol.ts';
import { SimulatedTasks } from './simulated-tasks.ts';

const [managerAddress = '', token = '', count = '0'] = process.argv.slice(2);
for (let index = 0; index < Number(count); index += 1) await join(index);
console.log('ready');
process.stdin.resume().once('end', () => process.exit());

async function join(index: number): Promise<void> {
  const description: NodeDescription = {
    hostname: `simulated${index + 1}`,
    platform: { architecture: 'x86_64', os: 'linux' },
    resources: { nanoCpus: 64e9, memoryBytes: 2 ** 38 },
    agentVersion: '0.1.0',
    runtimes: ['process'],
  };
  const { key, request } = await newCertificateRequest();
  const joining: JoinRequest = {
    token,
    certificateRequest: request,
    description,
    // This address is in the manager's subnet, but no host uses it.
    advertiseAddress: `172.30.0.${100 + index}`,
    gossipPort: 7946,
    managerPort: 2377,
    availability: 'active',
  };
  const digest = digestOfToken(token) ?? new Uint8Array();
  const joined = await requestJoin([managerAddress], digest, (client) => client.join(joining));
  const tasks = new SimulatedTasks((status) => session.taskChanged(status));
  let keys: readonly string[] = [];
  const session = new SessionClient(
    {
      trust: () => ({ ...joined, key }),
      description: () => description,
      scope: systemScope(SILENT_LOG),
      events: {
        assigned: (assignments) => {
          keys = (assignments.gossipKeys?.keys ?? []).map(({ id }) => id);
          tasks.assign(assignments);
        },
        connected: () => {},
        removed: () => {},
      },
      allStatuses: () => tasks.statuses(),
      portConflicts: () => [],
      gossipKeys: () => ({ mode: 'accept', ids: keys }),
      taskLog: noLog,
    },
    [managerAddress],
  );
  session.start();
}

/** Returns an empty log, because simulated tasks write no output. */
async function* noLog(): AsyncGenerator<LogRecord> {
  yield* [];
}
