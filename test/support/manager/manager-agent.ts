import type { Claimant } from '../../../src/protocol/claimant.ts';
import type { TaskState } from '../../../src/protocol/docker/docker-api.ts';
import type { GossipKeysReport } from '../../../src/protocol/gossip-protocol.ts';
import {
  CLAIMANT_HEADER,
  FEATURES_HEADER,
  NODE_FEATURES,
} from '../../../src/protocol/options/version-gates.ts';
import type { Peer } from '../../../src/protocol/pki/node-identity.ts';
import type {
  AssignmentSet,
  CertificateResponse,
  JoinResponse,
  NodeDescription,
  PortAssignment,
  SessionMessage,
  StatusReport,
  TaskAssignment,
  TaskStatusReport,
} from '../../../src/protocol/session-protocol.ts';
import { fakeChain } from './fake-certificates.ts';
import { type Answer, jsonBody, type ManagerLab, settle } from './manager-lab.ts';

/** Function that returns the states that a simulated agent reports for a newly assigned task. */
export type Behaviour = (task: TaskAssignment) => readonly TaskState[];

const FINISHED: ReadonlySet<TaskState> = new Set(['complete', 'shutdown', 'failed', 'rejected']);
/**
 * First port that a simulated agent chooses for host-mode ports without a published port number.
 */
export const CHOSEN_PORT = 49_153;
const RUNS: Behaviour = () => ['accepted', 'preparing', 'starting', 'running'];

/**
 * Simulated agent without a host. Receives assignments and reports the task states that `behaviour`
 * returns.
 */
export class FakeAgent {
  readonly lab: ManagerLab;
  readonly hostname: string;
  readonly identity: JoinResponse;
  behaviour: Behaviour = RUNS;
  /** True if the agent reports `shutdown` as soon as the manager stops a task. */
  stopsTasks = true;
  /** True if the agent confirms the gossip keys in its assignments. */
  confirmsKeys = false;
  /** True if the agent confirms the revision of its assignments. */
  confirmsChanges = true;
  /** Returns further fields for each report. */
  reportsAlways = (): Partial<StatusReport> => ({});
  #confirmed = 0;
  /** Gossip keys that the agent last reported. */
  gossipKeys: GossipKeysReport | undefined;
  assignments: AssignmentSet | undefined;
  readonly messages: SessionMessage[] = [];
  /** Last reported state of each task, by task ID. */
  readonly states: Map<string, TaskState> = new Map();
  /** Role in the agent's certificate. */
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

  /**
   * Joins the cluster and opens a session.
   *
   * @param fields - Overrides for fields of the join request.
   */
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

  /** Identity under which the manager authenticates this agent's requests. */
  get peer(): Peer {
    const { clusterId, nodeId } = this.identity;
    return { kind: 'node', identity: { clusterId, nodeId, role: this.#role } };
  }

  /** Opens a session and starts to send heartbeats. */
  async connect(claimant?: Claimant): Promise<number> {
    const host = claimant && { [CLAIMANT_HEADER]: new URLSearchParams(claimant).toString() };
    const init = { headers: { [FEATURES_HEADER]: NODE_FEATURES.join(','), ...host } };
    const { sessionApi } = this.lab.manager;
    const response = await sessionApi.request('/weft/v1/session', init, { peer: this.peer });
    if (response.status !== 200 || response.body === null) return response.status;
    this.#reader = response.body.getReader();
    this.#isConnected = true;
    this.#confirmed = 0;
    void this.#follow(this.#reader);
    this.#beat();
    await settle();
    return 200;
  }

  /** Stops the heartbeats and closes the session, to simulate a host that loses power. */
  kill(): void {
    this.#isConnected = false;
    this.#cancelHeartbeat();
    void this.#reader?.cancel();
  }

  /** Stops the heartbeats but leaves the session open, to simulate a cut cable. */
  freeze(): void {
    this.#isConnected = false;
    this.#cancelHeartbeat();
  }

  async request(method: string, path: string, body?: unknown): Promise<Response> {
    const init = jsonBody(body);
    const { peer } = this;
    return await this.lab.manager.sessionApi.request(path, { method, ...init }, { peer });
  }

  /** Renews the agent's certificate and reports the new issuer to the manager. */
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
    const usual = { tasks, portConflicts: [], ...keys, ...this.reportsAlways() };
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

  /** Returns a task's host-mode ports, and chooses a number for each port that has none. */
  #hostPorts(taskId: string): PortAssignment[] {
    const { hostPorts = [] } = this.assignments?.tasks.find(({ id }) => id === taskId) ?? {};
    return hostPorts.map((port, index) => ({
      ...port,
      publishedPort: port.publishedPort || CHOSEN_PORT + index,
    }));
  }

  /** Assigned tasks whose desired state is `running`. */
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
    if (message.kind === 'rollCall') void this.report([], { rollCall: message.number });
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
      ...(change.rulesRevision === undefined ? {} : { rulesRevision: change.rulesRevision }),
      ...(change.encryption === undefined ? {} : { encryption: change.encryption }),
      ...(change.gossip === undefined ? {} : { gossip: change.gossip }),
      ...(change.gossipKeys === undefined ? {} : { gossipKeys: change.gossipKeys }),
      ...(change.addresses === undefined ? {} : { addresses: change.addresses }),
      ...(change.disk === undefined ? {} : { disk: change.disk }),
      ...(change.liveness === undefined ? {} : { liveness: change.liveness }),
      ...(change.bannedNodeIds && { bannedNodeIds: change.bannedNodeIds }),
    };
  }

  /**
   * Confirms gossip keys and changes if enabled, and reports the task states that follow from the
   * current assignments.
   */
  async react(): Promise<void> {
    await this.#confirmKeys();
    await this.#confirmChanges();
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

  async #confirmChanges(): Promise<void> {
    const revision = this.assignments?.rulesRevision ?? 0;
    if (!this.confirmsChanges || revision === this.#confirmed) return;
    this.#confirmed = revision;
    await this.report([], { rules: { revision } });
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

/** Returns the description that a simulated agent reports by default. */
export function describeHost(hostname: string): NodeDescription {
  return {
    hostname,
    platform: { architecture: 'x86_64', os: 'linux' },
    resources: { nanoCpus: 2e9, memoryBytes: 2 ** 32 },
    agentVersion: '0.1.0',
    features: NODE_FEATURES,
  };
}

/**
 * Sends a join request with a sample host description. `fields` overrides the defaults.
 *
 * @param peer - Identity of the requesting connection.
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
