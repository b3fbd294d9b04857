import { Bed } from '../faults/bed.ts';
import { type Event, nowMs } from '../faults/history.ts';
import type { Fault, Plan } from '../faults/plan.ts';
import { Link, Machine } from './machine.ts';
import type { Backup } from './sim-manager.ts';
import { SimNode } from './sim-node.ts';
import { SimPrograms } from './sim-programs.ts';
import type { World } from './world.ts';

/** Interval of the driver's questions to the cluster. They cost more than its own work. */
const POLL_MS = 2_000;

/** Simulated hosts on one link. */
export class SimBed extends Bed<SimNode> {
  readonly plan: Plan;
  readonly journal: Bed['journal'];
  readonly nodes: readonly SimNode[];
  readonly programs: SimPrograms;
  readonly backupPath = '/dev/null/backup';
  /** Lines of all agents' logs. */
  readonly log: string[] = [];
  readonly world: World;
  readonly #backups = new Map<string, Backup>();

  constructor(world: World, plan: Plan) {
    super();
    const link = new Link(world);
    const history: Event[] = [];
    this.world = world;
    this.plan = plan;
    this.journal = {
      record: (event) => void history.push({ atMs: nowMs(), ...event }),
      read: () => history,
    };
    this.programs = new SimPrograms(link, this.journal);
    const { journal, programs, log } = this;
    const deps = {
      journal,
      programs,
      backups: this.#backups,
      onLog: (line: string) => log.push(line),
    };
    this.nodes = plan.nodes.map(
      (node, index) => new SimNode(deps, node, new Machine(link, node.name, index + 1)),
    );
  }

  async formCluster(): Promise<void> {
    await Promise.all(this.nodes.map((node) => node.boot()));
    await this.joinOnLink();
  }

  /** Forms the cluster with the flags of `weft init`. */
  async formClusterWith(flags: readonly string[]): Promise<void> {
    await Promise.all(this.nodes.map((node) => node.boot()));
    await this.manager.agent.weft('init', ...flags);
    for (const node of this.nodes.slice(1)) await this.join(node);
  }

  /** Returns the lines that the agents of a host have logged. */
  logOf({ name }: SimNode): string {
    return this.log.filter((line) => line.split(' ', 2)[1] === name).join('\n');
  }

  removeBackup(): void {
    this.#backups.clear();
  }

  async disturb({ kind, durationMs }: Fault): Promise<void> {
    if (kind !== 'lost-replies') throw new Error(`Cannot simulate the fault ${kind}`);
    this.programs.isOutsideDeaf = true;
    await this.world.sleep(durationMs);
    this.programs.isOutsideDeaf = false;
  }

  /** Frees the memory of the packet threads. */
  close(): void {
    for (const { host } of this.nodes) host.cutPower();
  }

  protected async poll(goal: string, probe: () => Promise<true | undefined>, timeoutMs: number) {
    for (const endMs = nowMs() + timeoutMs; !(await probe()); await this.world.sleep(POLL_MS))
      if (nowMs() > endMs) throw new Error(`Timed out waiting until: ${goal}`);
  }
}
