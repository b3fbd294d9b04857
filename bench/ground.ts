import { accessSync, constants } from 'node:fs';
import { delimiter, join } from 'node:path';
import type { LabAgent } from '../test/support/lab/cluster.ts';
import type { Lab, LabHost } from '../test/support/lab/lab.ts';

/** Network path under test, from a sender to a receiver. */
export interface Path {
  /** Sender: a host, or the name of a network namespace. */
  readonly from: string | LabHost;
  readonly to: string | LabHost;
  /** IPv4 or IPv6 address of the receiver. */
  readonly address: string;
  /** TCP port of an HTTP server at `address`. */
  readonly port?: number;
  /** Agents of the nodes that an HTTP client's packets can cross. */
  readonly agents?: readonly LabAgent[];
  /** Path between two other tasks on the same two hosts. */
  readonly bystanders?: Path;
  /** DNS server of the sender, and a name that it resolves. */
  readonly resolver?: { readonly address: string; readonly name: string };
  /** Words that precede the command of an HTTP client. */
  readonly launcher?: readonly string[];
  /** Runs `traffic` beside the programs that compete with the path. */
  readonly beside?: <Result>(traffic: () => Promise<Result>) => Promise<Result>;
  /**
   * Runs `traffic` and checks that its packets took the intended route.
   *
   * @throws {Error} if the packets took another route
   */
  readonly check?: <Result>(traffic: () => Promise<Result>) => Promise<Result>;
}

/**
 * Network implementation under test: a configuration of weft, or another program to compare with.
 */
export interface Side {
  /** Name of the implementation in the `peer` field of a result row. */
  readonly name: string;
  /** Map from each required program to the Debian package that provides it. */
  readonly programs?: Readonly<Record<string, string>>;
  /** Sets up the network path and starts the programs that it needs. */
  readonly build: (ground: Ground) => Promise<Path>;
}

/** Lab host with both an IPv4 and an IPv6 address on the underlay. */
export interface DualStackHost extends LabHost {
  readonly address6: string;
}

const UNDERLAY6_PREFIX = 'fd00:beef:0:1';

/**
 * Testbed for all implementations in a benchmark: one lab whose first two hosts run the programs
 * other than weft. Agents get separate hosts, because their firewall rules would slow down the
 * other programs.
 */
export class Ground {
  readonly lab: Lab;
  /** The two hosts that run the programs other than weft. */
  readonly hosts: readonly [DualStackHost, DualStackHost];
  /** Additional command-line flags for each agent. */
  readonly agentFlags: Readonly<Record<string, string>>;
  readonly #made = new Map<unknown, Promise<unknown>>();

  /**
   * @param packetThreads - Number of packet threads per agent. By default, each agent chooses the
   *   number.
   */
  constructor(lab: Lab, packetThreads?: number) {
    this.lab = lab;
    this.agentFlags = packetThreads === undefined ? {} : { 'packet-threads': `${packetThreads}` };
    this.hosts = [this.addHost('a'), this.addHost('b')];
  }

  /** Adds a host with an IPv4 and an IPv6 underlay address. */
  addHost(name: string): DualStackHost {
    const host = this.lab.addHost(name);
    const address6 = `${UNDERLAY6_PREFIX}::${this.lab.hosts.length}`;
    this.lab.ip([`addr add ${address6}/64 dev eth0 nodad`], host);
    return { ...host, address6 };
  }

  /** Calls `make` for each of the two {@link hosts}, and returns both results. */
  ends<End>(make: (host: DualStackHost, index: number) => End): readonly [End, End] {
    const [first, second] = this.hosts;
    return [make(first, 0), make(second, 1)];
  }

  /**
   * Calls `make` once per testbed and caches the result, so that several implementations can share
   * a setup.
   */
  once<Thing>(make: (ground: Ground) => Promise<Thing>): Promise<Thing> {
    const known = this.#made.get(make) as Promise<Thing> | undefined;
    if (known !== undefined) return known;
    const made = make(this);
    this.#made.set(make, made);
    return made;
  }
}

/** Lists the Debian packages that provide the missing programs of an implementation. */
export function missingPackages({ programs = {} }: Side): readonly string[] {
  const missing = Object.entries(programs).filter(([program]) => !isOnPath(program));
  return [...new Set(missing.map(([, name]) => name))];
}

function isOnPath(program: string): boolean {
  const folders = (process.env.PATH ?? '').split(delimiter);
  return folders.some((folder) => {
    try {
      accessSync(join(folder, program), constants.X_OK);
      return true;
    } catch {
      return false;
    }
  });
}
