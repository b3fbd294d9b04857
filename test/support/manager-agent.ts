import type { GossipKeysReport } from '../../src/manager/protocol/gossip-protocol.ts';
import type {
  AssignmentSet,
  CertificateResponse,
  JoinResponse,
  NodeDescription,
  PortAssignment,
  SessionMessage,
  StatusReport,
  TaskAssignment,
  TaskState,
  TaskStatusReport,
} from '../../src/manager/protocol/session-protocol.ts';
import type { Peer } from '../../src/pki/node-identity.ts';
import { fakeChain } from './fake-certificates.ts';
import { type Answer, type ManagerLab, settle } from './manager-lab.ts';

/** What a simulated agent makes of a task that it is to run: the states that it reports. */
export type Behaviour = (task: TaskAssignment) => readonly TaskState[];

const FINISHED: ReadonlySet<TaskState> = new Set(['complete', 'shutdown', 'failed', 'rejected']);
/** The first port that it takes where a service leaves it the choice. */
export const CHOSEN_PORT = 49_153;
const RUNS: Behaviour = () => ['accepted', 'preparing', 'starting', 'running'];

/** An agent without a host: it consumes its assignments and reports what `behaviour` says. */
export class FakeAgent {
  readonly lab: ManagerLab;
  readonly hostname: string;
  readonly identity: JoinResponse;
  behaviour: Behaviour = RUNS;
  /** Whether tasks that are to be shut down stop at once. */
  stopsTasks = true;
  /** Whether it holds the keys of gossip that it is told, and says so. */
  confirmsKeys = false;
  /** What it has said of them. */
  gossipKeys: GossipKeysReport | undefined;
  assignments: AssignmentSet | undefined;
  readonly messages: SessionMessage[] = [];
  /** What it has reported of each task. */
  readonly states: Map<string, TaskState> = new Map();
  /** What its certificate says of it. */
  #role: JoinResponse['role'];
  #reader: ReadableStreamDefaultReader<Uint8Array> | undefined;
  #isConnected = false;
  #cancelHeartbeat = (): void => {};

  private constructor(lab: ManagerLab, hostname: string, identity: JoinResponse) {
    this.lab = lab;
    this.hostname = hostname;
    this.identity = identity;
    this.#role = identity.role;
  }

  /** Joins and opens a session. @param fields - Of the request to join, if not the usual ones. */
  static async join(
    lab: ManagerLab,
    hostname: string,
    role = 'worker',
    fields: Readonly<Record<string, unknown>> = {},
  ): Promise<FakeAgent> {
    const tokens = lab.manager.joinTokens();
    const answer = await joinRequest(lab, {
      token: role === 'manager' ? tokens.manager : tokens.worker,
      hostname,
      ...fields,
    });
    if (answer.status !== 200) throw new Error(`Cannot join: ${answer.body.message}`);
    const agent = new FakeAgent(lab, hostname, answer.body);
    await agent.connect();
    return agent;
  }

  get id(): string {
    return this.identity.nodeId;
  }

  get isConnected(): boolean {
    return this.#isConnected;
  }

  /** Who the server takes it for. */
  get peer(): Peer {
    const { clusterId, nodeId } = this.identity;
    return { kind: 'node', identity: { clusterId, nodeId, role: this.#role } };
  }

  /** Opens a session and starts to send heartbeats. */
  async connect(): Promise<number> {
    const response = await this.request('GET', '/weft/v1/session');
    if (response.status !== 200 || response.body === null) return response.status;
    this.#reader = response.body.getReader();
    this.#isConnected = true;
    void this.#follow(this.#reader);
    this.#beat();
    await settle();
    return 200;
  }

  /** Falls silent, as a host does that loses its power. */
  kill(): void {
    this.#isConnected = false;
    this.#cancelHeartbeat();
    void this.#reader?.cancel();
  }

  /** Falls silent while the connection seems to stay, as behind a cut cable. */
  freeze(): void {
    this.#isConnected = false;
    this.#cancelHeartbeat();
  }

  async request(method: string, path: string, body?: unknown): Promise<Response> {
    const init = body === undefined ? {} : { body: JSON.stringify(body) };
    const { peer } = this;
    return await this.lab.manager.sessionApi.request(path, { method, ...init }, { peer });
  }

  /** Gets another certificate, and tells who has signed it. */
  async renew(): Promise<CertificateResponse> {
    nextRequest += 1;
    const body = { certificateRequest: `request ${nextRequest}` };
    const response = await this.request('POST', '/weft/v1/certificate', body);
    if (response.status !== 200) throw new Error(`Cannot renew: ${await response.text()}`);
    const answer = (await response.json()) as CertificateResponse;
    const [own] = fakeChain(answer.certificate);
    this.#role = own?.subject.includes('/manager/') ? 'manager' : 'worker';
    await this.report([], {
      description: {
        ...describeHost(this.hostname),
        tls: {
          trustRoot: answer.trust,
          issuerSubject: 'swarm-ca',
          issuerPublicKey: own?.issuer ?? '',
        },
      },
    });
    return answer;
  }

  async report(
    tasks: readonly TaskStatusReport[],
    rest?: Partial<StatusReport>,
  ): Promise<Response> {
    const keys = this.gossipKeys === undefined ? {} : { gossipKeys: this.gossipKeys };
    const usual = { tasks, portConflicts: [], ...keys };
    return await this.request('POST', '/weft/v1/status', { ...usual, ...rest });
  }

  /** Reports one task's state. */
  async reportState(taskId: string, state: TaskState, error?: string): Promise<void> {
    this.states.set(taskId, state);
    const timestampMs = this.lab.time.epochMs();
    const ports = FINISHED.has(state) ? [] : this.#hostPorts(taskId);
    const portStatus = ports.length === 0 ? {} : { ports };
    const status = { taskId, state, message: state, timestampMs, ...portStatus };
    await this.report([error === undefined ? status : { ...status, error }]);
  }

  /** A task's ports of this host, with a number for each that its service left open. */
  #hostPorts(taskId: string): PortAssignment[] {
    const { hostPorts = [] } = this.assignments?.tasks.find(({ id }) => id === taskId) ?? {};
    return hostPorts.map((port, index) => ({
      ...port,
      publishedPort: port.publishedPort || CHOSEN_PORT + index,
    }));
  }

  /** The tasks that it is to run. */
  get running(): TaskAssignment[] {
    return (this.assignments?.tasks ?? []).filter((task) => task.desiredState === 'running');
  }

  async #follow(reader: ReadableStreamDefaultReader<Uint8Array>): Promise<void> {
    const decoder = new TextDecoder();
    let text = '';
    for (;;) {
      const { done, value } = await reader.read();
      if (!this.#isConnected || done) break;
      text += decoder.decode(value, { stream: true });
      const lines = text.split('\n');
      text = lines.pop() ?? '';
      for (const line of lines) this.#take(JSON.parse(line));
      await this.react();
    }
    if (this.#reader === reader) this.#isConnected = false;
  }

  #take(message: SessionMessage): void {
    this.messages.push(message);
    if (message.kind === 'complete') this.assignments = message.assignments;
    if (message.kind !== 'change' || this.assignments === undefined) return;
    const { change } = message;
    this.assignments = {
      ...this.assignments,
      networks: merge(this.assignments.networks, change.networks, change.removedNetworks),
      services: merge(this.assignments.services, change.services, change.removedServices),
      tasks: merge(this.assignments.tasks, change.tasks, change.removedTasks),
      contents: [...(this.assignments.contents ?? []), ...(change.contents ?? [])],
      nodes: merge(this.assignments.nodes, change.nodes, change.removedNodes),
      managers: change.managers,
      certificate: change.certificate,
      gossipSeeds: change.gossipSeeds,
      ...(change.gossip === undefined ? {} : { gossip: change.gossip }),
      ...(change.gossipKeys === undefined ? {} : { gossipKeys: change.gossipKeys }),
    };
  }

  /** Brings its tasks to what is wanted of them. */
  async react(): Promise<void> {
    await this.#confirmKeys();
    for (const task of this.assignments?.tasks ?? []) {
      const state = this.states.get(task.id);
      if (task.desiredState === 'running' && state === undefined) {
        for (const next of this.behaviour(task)) await this.reportState(task.id, next);
      } else if (task.desiredState !== 'running' && this.stopsTasks) {
        if (state === undefined || !FINISHED.has(state))
          await this.reportState(task.id, 'shutdown');
      }
    }
  }

  async #confirmKeys(): Promise<void> {
    if (!this.confirmsKeys) return;
    const { mode = 'accept', keys = [] } = this.assignments?.gossipKeys ?? {};
    const report = { mode, ids: keys.map(({ id }) => id) };
    if (JSON.stringify(report) === JSON.stringify(this.gossipKeys)) return;
    this.gossipKeys = report;
    await this.report([]);
  }

  #beat(): void {
    this.#cancelHeartbeat();
    this.#cancelHeartbeat = this.lab.time.schedule(this.lab.time.nowMs() + 5_000, () => {
      if (!this.#isConnected) return;
      void this.report([]);
      this.#beat();
    });
  }
}

function merge<T extends { readonly id: string }>(
  before: readonly T[],
  changed: readonly T[],
  removed: readonly string[],
): T[] {
  const all = new Map(before.map((item) => [item.id, item]));
  for (const id of removed) all.delete(id);
  for (const item of changed) all.set(item.id, item);
  return [...all.values()];
}

let nextHost = 10;
let nextRequest = 0;

function describeHost(hostname: string): NodeDescription {
  return {
    hostname,
    platform: { architecture: 'x86_64', os: 'linux' },
    resources: { nanoCpus: 2e9, memoryBytes: 2 ** 32 },
    agentVersion: '0.1.0',
  };
}

/**
 * Asks to join with what a host says about itself; fields may be set otherwise.
 *
 * @param peer - What its connection shows.
 */
export async function joinRequest(
  lab: ManagerLab,
  fields: { readonly token: string; readonly hostname?: string; readonly [field: string]: unknown },
  peer: Peer = { kind: 'none' },
): Promise<Answer> {
  const { hostname = 'host', ...rest } = fields;
  nextHost += 1;
  nextRequest += 1;
  const request = {
    method: 'POST',
    body: JSON.stringify({
      description: describeHost(hostname),
      advertiseAddress: `192.0.2.${nextHost % 250}`,
      gossipPort: 7946,
      managerPort: 2377,
      availability: 'active',
      certificateRequest: `request ${nextRequest}`,
      ...rest,
    }),
  };
  const response = await lab.manager.sessionApi.request('/weft/v1/join', request, { peer });
  return { status: response.status, body: await response.json() };
}
