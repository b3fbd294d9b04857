import { rmSync } from 'node:fs';
import { join } from 'node:path';
import { LATEST_RELEASE, releaseProgram } from '../releases/release.ts';
import { allReady, eventually, WEFT } from '../support/lab/cluster.ts';
import { Lab, type LabHost } from '../support/lab/lab.ts';
import { addressFlags, joinSite } from '../support/lab/sites.ts';
import { Bed } from './bed.ts';
import { Journal } from './journal.ts';
import { LAB_FAULTS } from './lab-faults.ts';
import { LabNode } from './lab-node.ts';
import { LabPrograms } from './lab-programs.ts';
import { buildLayout, type Layout } from './layout.ts';
import type { Encryption, Fault, Plan } from './plan.ts';

/** Real hosts and agents, in network namespaces. */
export class Testbed extends Bed<LabNode> {
  readonly plan: Plan;
  readonly lab: Lab;
  readonly journal: Journal;
  readonly nodes: readonly LabNode[];
  readonly outside: LabHost;
  readonly programs: LabPrograms;
  readonly backupPath: string;

  private constructor(plan: Plan, lab: Lab, layout: Layout, isBusy: boolean) {
    super();
    this.plan = plan;
    this.lab = lab;
    this.journal = new Journal(join(lab.folder, 'history.jsonl'));
    const program = plan.startsOld ? releaseProgram(LATEST_RELEASE) : WEFT;
    this.nodes = plan.nodes.map((node) => new LabNode(lab, this.journal, node, layout, program));
    this.outside = layout.outside;
    this.programs = new LabPrograms(lab, layout.outside, this.journal.path, plan, isBusy);
    this.backupPath = join(lab.folder, 'backup');
    for (const { kind, node } of plan.steps.flatMap(({ faults = [] }) => faults))
      if (kind === 'clock-step') this.node(node).setClock(0);
  }

  static async open(plan: Plan, isBusy: boolean): Promise<Testbed> {
    const lab = new Lab({ tunesV8: false, separatesAgents: true });
    return new Testbed(plan, lab, await buildLayout(lab, plan), isBusy);
  }

  async formCluster(): Promise<void> {
    await Promise.all(this.nodes.map((node) => node.boot()));
    const { encryption } = this.plan;
    await (encryption === undefined ? this.joinOnLink() : this.#joinInSites(encryption));
    await allReady(this.manager.agent, this.nodes.length);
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

  removeBackup(): void {
    rmSync(this.backupPath, { force: true });
  }

  async disturb({ kind, node, durationMs }: Fault): Promise<void> {
    await LAB_FAULTS[kind]!(this, this.node(node), durationMs);
  }

  protected poll = eventually;

  async close(): Promise<void> {
    await Promise.all(this.nodes.map((node) => node.close()));
    await this.lab.close().finally(() => this.journal.close());
  }
}
