// Runs simulated nodes: `node control-agents.ts MANAGER:PORT TOKEN COUNT`.
//
// The nodes join concurrently, and each opens a real session. Their tasks run no program and only report
// their states after a delay. The nodes do not gossip. The script prints `ready` when all nodes
// have joined, and exits when standard input closes. See `SimulatedNodes` for the other lines.

import { setImmediate } from 'node:timers/promises';
import { SILENT_LOG } from '../../src/core/capabilities.ts';
import { packageVersion } from '../../src/io/package-version.ts';
import { newCertificateRequest } from '../../src/io/pki/node-key.ts';
import { systemScope } from '../../src/io/system.ts';
import { digestOfToken } from '../../src/manager/trust/join-tokens.ts';
import { requestJoin } from '../../src/node/session/join-client.ts';
import { SessionClient } from '../../src/node/session/session-client.ts';
import type {
  AssignmentSet,
  JoinRequest,
  LogRecord,
  NodeDescription,
  TaskStatusReport,
} from '../../src/protocol/session-protocol.ts';
import { simulatedAddress } from './simulated-nodes.ts';
import { SimulatedTasks } from './simulated-tasks.ts';

const STARTS_PER_TURN = 10;

const [managerAddress = '', token = '', count = '0'] = process.argv.slice(2);
/** IDs of the services of which a node has had a task. BOUNDED by the benchmark's services. */
const assigned = new Set<string>();
let sessions = 0;
let started = 0;

process.stdin.resume().once('end', () => process.exit());
const joins: Promise<void>[] = [];
for (let index = 0; index < Number(count); index += 1) {
  joins.push(join(index));
  // A real host answers its handshake at once. This thread does so only with few starts per turn.
  if (index % STARTS_PER_TURN === 0) await setImmediate();
}
await Promise.all(joins);
console.log('ready');

async function join(index: number): Promise<void> {
  const description: NodeDescription = {
    hostname: `simulated${index + 1}`,
    platform: { architecture: 'x86_64', os: 'linux' },
    resources: { nanoCpus: 64e9, memoryBytes: 2 ** 38 },
    agentVersion: packageVersion(),
    runtimes: ['process'],
  };
  const { key, request } = await newCertificateRequest();
  const joining: JoinRequest = {
    token,
    certificateRequest: request,
    description,
    advertiseAddress: simulatedAddress(index),
    gossipPort: 7946,
    managerPort: 2377,
    availability: 'active',
  };
  const digest = digestOfToken(token) ?? new Uint8Array();
  const joined = await requestJoin([managerAddress], digest, (client) => client.join(joining));
  const tasks = new SimulatedTasks((status) => {
    countStart(status);
    session.taskChanged(status);
  });
  let keys: readonly string[] = [];
  const session = new SessionClient(
    {
      trust: () => ({ ...joined, key }),
      description: () => description,
      scope: systemScope(SILENT_LOG),
      events: {
        assigned: (assignments) => {
          keys = (assignments.gossipKeys?.keys ?? []).map(({ id }) => id);
          announceServices(assignments);
          tasks.assign(assignments);
          // A copy of these lists for each node would not fit into one process.
          Object.assign(assignments, { services: [], nodes: [] });
        },
        connected: (manager) => {
          sessions += manager === undefined ? -1 : 1;
          console.log(`sessions ${sessions}`);
        },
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

function countStart({ state }: TaskStatusReport): void {
  if (state !== 'running') return;
  started += 1;
  console.log(`started ${started}`);
}

function announceServices({ tasks }: AssignmentSet): void {
  for (const { serviceId } of tasks) {
    if (assigned.has(serviceId)) continue;
    assigned.add(serviceId);
    console.log(`assigned ${serviceId}`);
  }
}

/** Returns an empty log, because simulated tasks write no output. */
async function* noLog(): AsyncGenerator<LogRecord> {
  yield* [];
}
