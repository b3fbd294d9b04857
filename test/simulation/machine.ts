import type { Addresses } from '../faults/bed.ts';
import { Process, type World } from './world.ts';

/** Share of the datagrams between agents' gossip ports that the link loses. */
const GOSSIP_LOSS = 0.005;

/** One Ethernet between all machines. */
export class Link {
  readonly world: World;
  /** Machines by each of their addresses. */
  readonly machines: Map<string, Machine> = new Map();

  constructor(world: World) {
    this.world = world;
  }

  /** Returns the machine at which a packet arrives, unless a cut or a lack of power loses it. */
  reach(from: Machine, address: string): Machine | undefined {
    const to = this.machines.get(address);
    if (to === from) return to;
    return to === undefined || to.kernel.isDead || to.isCut !== from.isCut ? undefined : to;
  }

  latencyMs(): number {
    return this.world.between(0.1, 2);
  }

  losesGossip(): boolean {
    return this.world.chance(GOSSIP_LOSS);
  }
}

/** Host on the link. */
export class Machine implements Addresses {
  readonly name: string;
  readonly link: Link;
  readonly address: string;
  readonly address6: string;
  /** Process of the current boot. It is dead while the machine has no power. */
  kernel: Process;
  /** Side of a partition. */
  isCut = false;
  /** TCP port whose segments this machine drops when they arrive. */
  deafToPort: number | undefined;
  /** Receivers of packets by `tcp/PORT`, `udp/PORT` and the like. A boot forgets them. */
  readonly ports: Map<string, (...packet: never[]) => void> = new Map();
  /** Time until which each machine's frames are on their way here. The link does not reorder them. */
  readonly #busyUntilMs = new Map<Machine, number>();
  readonly #processes = new Set<Process>();

  constructor(link: Link, name: string, number: number) {
    this.name = name;
    this.link = link;
    this.address = `192.168.0.${number}`;
    this.address6 = `fd00::${number}`;
    this.kernel = new Process(link.world);
    link.machines.set(this.address, this).set(this.address6, this);
  }

  get world(): World {
    return this.link.world;
  }

  spawn(): Process {
    const process = new Process(this.world);
    this.#processes.add(process);
    process.atExit.add(() => this.#processes.delete(process));
    return process;
  }

  /** Passes a packet to the receiver of a port at `address`, in that machine's kernel. */
  send(address: string, port: string, ...packet: unknown[]): void {
    const to = this.link.reach(this, address);
    if (to === undefined) return;
    const { nowMs } = this.world;
    const atMs = Math.max(nowMs + this.link.latencyMs(), to.#busyUntilMs.get(this) ?? 0);
    to.#busyUntilMs.set(this, atMs + 0.001);
    to.kernel.plainly(atMs - nowMs, () => to.ports.get(port)?.(...(packet as never[])));
  }

  /** The kernel dies first, so no process sends a last packet. */
  cutPower(): void {
    this.kernel.kill();
    for (const process of [...this.#processes]) process.kill();
    this.ports.clear();
  }

  powerOn(): void {
    this.kernel = new Process(this.world);
  }
}
