import { join } from 'node:path';
import { formatHostPort } from '../../src/core/net/ip.ts';
import type { HttpRequestOptions } from '../../src/io/http/http-client.ts';
import type { Node } from '../../src/protocol/docker/docker-api.ts';
import { LATEST_RELEASE, releaseProgram } from '../releases/release.ts';
import { allReady, eventually, WEFT } from '../support/lab/cluster.ts';
import { Lab, type LabHost } from '../support/lab/lab.ts';
import { addressFlags, joinSite } from '../support/lab/sites.ts';
import { Journal } from './journal.ts';
import { LabNode } from './lab-node.ts';
import { buildLayout, type Layout } from './layout.ts';
import type { Encryption, Plan } from './plan.ts';

/** Timeout of each wait for the cluster. */
export const SETTLE_TIMEOUT_MS = 120_000;

/** Hosts and agents of one run. All timing settings of the cluster keep their defaults. */
export class Testbed {
  readonly plan: Plan;
  readonly lab: Lab;
  readonly journal: Journal;
  readonly nodes: readonly LabNode[];
  readonly outside: LabHost;
  /** File with the latest backup of the cluster state. */
  readonly backupPath: string;

  private constructor(plan: Plan, lab: Lab, layout: Layout) {
    this.plan = plan;
    this.lab = lab;
    this.journal = new Journal(join(lab.folder, 'history.jsonl'));
    const program = plan.startsOld ? releaseProgram(LATEST_RELEASE) : WEFT;
    this.nodes = plan.nodes.map((node) => new LabNode(lab, this.journal, node, layout, program));
    this.outside = layout.outside;
    this.backupPath = join(lab.folder, 'backup');
    for (const { kind, node } of plan.steps.flatMap(({ faults = [] }) => faults))
      if (kind === 'clock-step') this.node(node).setClock(0);
  }

  static async open(plan: Plan): Promise<Testbed> {
    const lab = new Lab({ tunesV8: false, separatesAgents: true });
    return new Testbed(plan, lab, await buildLayout(lab, plan));
  }

  /** Manager that takes all commands. */
  get manager(): LabNode {
    return this.nodes[0]!;
  }

  node(name: string): LabNode {
    return this.nodes.find((node) => node.name === name)!;
  }

  async formCluster(): Promise<void> {
    await Promise.all(this.nodes.map((node) => node.boot()));
    const { encryption } = this.plan;
    await (encryption === undefined ? this.#joinOnLink() : this.#joinInSites(encryption));
    await allReady(this.manager.agent, this.nodes.length);
  }

  async #joinOnLink(): Promise<void> {
    const { manager, nodes } = this;
    const State = { HighlyAvailable: nodes[1]!.plan.isManager };
    await this.call('POST', '/swarm/init', {
      body: { AdvertiseAddr: manager.host.address, State },
    });
    for (const node of nodes.slice(1)) await this.join(node);
  }

  /** Adds a host to a cluster on one link. */
  async join({ agent, host, plan }: LabNode): Promise<void> {
    const { JoinTokens } = await this.call<{ JoinTokens: Record<string, string> }>('GET', '/swarm');
    const body = {
      RemoteAddrs: [formatHostPort(this.manager.host.address, 2377)],
      JoinToken: JoinTokens[plan.isManager ? 'Manager' : 'Worker'],
      AdvertiseAddr: host.address,
      ListenAddr: '',
    };
    await agent.api.json('POST', '/swarm/join', { body });
  }

  async #joinInSites(encryption: Encryption): Promise<void> {
    const { manager, nodes } = this;
    await manager.agent.weft(
      'init',
      '--ha',
      '--encryption',
      encryption,
      ...addressFlags(manager.host),
    );
    for (const { agent, plan } of nodes.slice(1)) {
      // The routers have no hairpin NAT, so a worker joins the manager of its own site.
      const near = nodes.find((one) => one.plan.site === plan.site)!;
      await (plan.isManager
        ? joinSite(manager.agent, agent, 'manager')
        : joinSite(near.agent, agent, 'worker'));
    }
  }

  /** Sends a request to the API of {@link manager}. */
  async call<Body>(method: string, path: string, options?: HttpRequestOptions): Promise<Body> {
    return (await this.manager.agent.api.json(method, path, options)) as Body;
  }

  /** Changes the spec of a service. Starts again if the object has changed meanwhile. */
  async edit<Spec>(path: string, change: (spec: Spec) => Spec, query = {}): Promise<void> {
    await this.until(`${path} is updated`, async () => {
      const { Version, Spec } = await this.call<{ Version: { Index: number }; Spec: Spec }>(
        'GET',
        path,
      );
      const options = { query: { version: Version.Index, ...query }, body: change(Spec) };
      await this.call('POST', `${path}/update`, options);
      return [];
    });
  }

  async leader(): Promise<LabNode> {
    const nodes = await this.call<readonly Node[]>('GET', '/nodes');
    const leader = nodes.find(({ ManagerStatus }) => ManagerStatus?.Leader);
    return this.node(leader?.Description?.Hostname ?? this.manager.name);
  }

  /**
   * Waits until `findObstacles` neither returns nor throws an obstacle.
   *
   * @throws {Error} with the last obstacles after {@link SETTLE_TIMEOUT_MS}
   */
  async until(goal: string, findObstacles: () => Promise<readonly string[]>): Promise<void> {
    let obstacles: readonly string[] = [];
    const probe = async () => {
      obstacles = await findObstacles().catch((error: Error) => [error.message]);
      return obstacles.length === 0 || undefined;
    };
    await eventually(goal, probe, SETTLE_TIMEOUT_MS).catch((cause: Error) => {
      throw new Error(`${cause.message}: ${obstacles.join('; ')}`, { cause });
    });
  }

  async close(): Promise<void> {
    await Promise.all(this.nodes.map((node) => node.close()));
    await this.lab.close().finally(() => this.journal.close());
  }
}
