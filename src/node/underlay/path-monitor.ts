import type { RoundTripOf } from '../../core/distance.ts';
import { formatIp, type Ip } from '../../core/net/ip.ts';
import type { DataPlaneCommand, PathEvent } from '../../dataplane/commands.ts';
import { PathMtu, type PathMtuOptions, type PathState } from '../../vxlan/path-mtu.ts';
import type { RoundTrips } from '../../vxlan/path-quality.ts';
import { FastPathMonitor, type MonitorDeps, type PeerFastPath } from './fast-path-monitor.ts';
import type { PeerRoute } from './site-paths.ts';
import { TestProbes } from './test-probes.ts';

/** Maximum number of peers in one turn. `TURN_MS` is the minimum interval between turns. */
const PEERS_PER_TURN = 4;
const TURN_MS = 10;
/** Interval in which one idle path is probed: a path with a known MTU and no traffic. */
const IDLE_INTERVAL_MS = 3_750;

/** Address and UDP port on which a peer receives VXLAN. */
export interface Vtep extends PeerRoute {
  /** Id of the node. */
  readonly node: string;
  readonly address: Ip;
  readonly port: number;
  /** Fast path port of the peer. Absent for older agents and for kernel VTEPs. */
  readonly fastPathPort?: number;
  readonly answersOffloadProbes?: true;
}

export interface PathReport extends Vtep {
  readonly state: PathState;
  /** Maximum size of an outer packet on this path, in bytes. */
  readonly mtuBytes: number;
  /** Round-trip times of the path MTU probes. Undefined until the first probe reply. */
  readonly roundTrips: RoundTrips | undefined;
  /** Fraction of recent probes that were lost. Undefined until the first one has ended. */
  readonly lossRatio: number | undefined;
  readonly fastPath: PeerFastPath;
}

interface Path {
  vtep: Vtep;
  readonly prober: PathMtu;
  /** Path MTU last sent to the packet threads. */
  appliedMtuBytes: number;
  /** Count as of the last probe. An unchanged count means that the path is idle. */
  sentDatagrams: number;
}

/**
 * Probes the MTU of each path for the packet threads, and drives the probes of fast path ports.
 * Idle paths share one probe interval, so their cost does not grow with their number.
 */
export class PathMonitor {
  /** Probes of `weft doctor`, which do not affect the monitor's results. */
  readonly tests: TestProbes = new TestProbes();
  readonly #deps: MonitorDeps;
  readonly #options: PathMtuOptions;
  readonly #fastPaths: FastPathMonitor;
  #usesFastPath = false;
  /** Paths by VTEP address. BOUNDED by the gossip members. */
  #paths: ReadonlyMap<string, Path> = new Map();
  /** The same paths by node ID. */
  #byNode: ReadonlyMap<string, Path> = new Map();
  /** Time of the next round of path MTU probes. `#cancel` cancels that round's timer. */
  #nextTurnMs = Number.POSITIVE_INFINITY;
  #cancel: (() => void) | undefined;
  #lastTurnMs = Number.NEGATIVE_INFINITY;
  #nextIdleMs = Number.NEGATIVE_INFINITY;

  constructor(deps: MonitorDeps, options: PathMtuOptions) {
    this.#deps = deps;
    this.#options = options;
    this.#fastPaths = new FastPathMonitor(deps);
  }

  /** Replaces the set of VTEPs to probe. The packet threads must already know these VTEPs. */
  follow(vteps: readonly Vtep[]): void {
    if (this.#deps.scope.isClosed) return;
    const paths = vteps.map((vtep): [string, Path] => {
      const key = formatIp(vtep.address);
      const known = this.#paths.get(key);
      const isSame = known?.vtep.port === vtep.port && known.vtep.node === vtep.node;
      if (!isSame || known.vtep.directAddress !== vtep.directAddress)
        return [key, this.#newPath(vtep)];
      known.vtep = vtep;
      return [key, known];
    });
    this.#paths = new Map(paths);
    const added = [...this.#paths.values()];
    this.#byNode = new Map(added.map((path) => [path.vtep.node, path]));
    const commands = added.flatMap((path) => this.#changedMtu(path));
    if (commands.length > 0) this.#deps.apply(commands);
    this.#scheduleTurn();
    this.#followFastPathPorts();
  }

  /** Sets whether this node may send to the peers' fast path ports. At first, the node may not. */
  useFastPath(isUsable: boolean): void {
    if (this.#deps.scope.isClosed) return;
    this.#usesFastPath = isUsable;
    this.#followFastPathPorts();
  }

  handleEvent(event: PathEvent): void {
    if (this.#deps.scope.isClosed) return;
    if (event.kind === 'probeArrived') {
      this.tests.count(event.from, event.nonce);
      return;
    }
    if (event.kind === 'probeReply' && this.tests.answered(event.nonce)) return;
    if (event.kind === 'probeReply' && this.#fastPaths.answered(event.from, event.nonce)) return;
    const nowMs = this.#deps.scope.clock.nowMs();
    const path = this.#paths.get(formatIp(event.kind === 'probeReply' ? event.from : event.to));
    if (path === undefined) return;
    if (event.kind === 'pathTooBig') path.prober.tooBig(event.limitBytes, nowMs);
    else path.prober.answered(event.nonce, event.sizeBytes, event.rttUs, nowMs);
    const commands = this.#changedMtu(path);
    if (commands.length > 0) this.#deps.apply(commands);
    // On an idle path, the timer would fire needlessly at the timeout of an answered probe.
    if (this.#isIdle(path)) this.#scheduleTurn();
    else this.#wakeBy(path.prober.dueMs);
  }

  /** Returns the VTEP of a node, if the packet threads exchange packets with that VTEP. */
  vtepOf(node: string): Vtep | undefined {
    return this.#byNode.get(node)?.vtep;
  }

  /** The packet threads of both nodes measure this time, so a busy control thread adds nothing. */
  readonly roundTripOf: RoundTripOf = (node) =>
    this.#byNode.get(node)?.prober.quality.distance.roundTripMs ?? 0;

  /** Reports in the order of {@link PathMonitor.follow}. */
  reports(): readonly PathReport[] {
    return [...this.#paths.values()].map(({ vtep, prober }) => ({
      ...vtep,
      state: prober.state,
      mtuBytes: prober.mtuBytes,
      roundTrips: prober.quality.roundTrips,
      lossRatio: prober.quality.lossRatio,
      fastPath: this.#fastPaths.report(vtep.address) ?? {
        state: this.#usesFastPath && !vtep.isEncrypted ? 'unsupported' : 'off',
      },
    }));
  }

  #followFastPathPorts(): void {
    const paths = this.#usesFastPath ? [...this.#paths.values()] : [];
    this.#fastPaths.follow(
      paths.flatMap(({ vtep, prober: path }) => {
        const { node, address, fastPathPort: port, isEncrypted } = vtep;
        const testsOffloads = vtep.answersOffloadProbes === true;
        return port === undefined || isEncrypted
          ? []
          : [{ node, address, port, path, testsOffloads }];
      }),
    );
  }

  #newPath(vtep: Vtep): Path {
    const { scope, random } = this.#deps;
    const prober = new PathMtu(random, this.#options, scope.clock.nowMs());
    return { vtep, prober, appliedMtuBytes: 0, sentDatagrams: 0 };
  }

  #isIdle({ vtep, prober, sentDatagrams }: Path): boolean {
    return prober.isSettled && this.#deps.sentDatagrams(vtep.address) === sentDatagrams;
  }

  /** Returns when a probe or its timeout is due. Idle paths also await their shared turn. */
  #dueMs(path: Path): number {
    const { dueMs } = path.prober;
    return dueMs < this.#nextIdleMs && this.#isIdle(path) ? this.#nextIdleMs : dueMs;
  }

  /** Runs one round of path MTU probes, starting with the paths that are most overdue. */
  #turn(): void {
    const nowMs = this.#deps.scope.clock.nowMs();
    this.#lastTurnMs = nowMs;
    this.#nextTurnMs = Number.POSITIVE_INFINITY;
    const due = [...this.#paths.values()]
      .filter((path) => this.#dueMs(path) <= nowMs)
      .sort((a, b) => a.prober.dueMs - b.prober.dueMs)
      .slice(0, PEERS_PER_TURN);
    const commands = due.flatMap((path): DataPlaneCommand[] => {
      if (this.#isIdle(path)) {
        if (nowMs < this.#nextIdleMs) return [];
        this.#nextIdleMs = nowMs + IDLE_INTERVAL_MS;
      }
      const to = path.vtep.address;
      path.sentDatagrams = this.#deps.sentDatagrams(to);
      const probes = path.prober
        .tick(nowMs)
        .map((probe) => ({ kind: 'probe', to, ...probe }) as const);
      // Resend the path MTU to the packet threads with every probe. They forget the MTU of a VTEP
      // that is removed and immediately added again.
      return probes.length > 0 ? [this.#mtuCommand(path), ...probes] : this.#changedMtu(path);
    });
    if (commands.length > 0) this.#deps.apply(commands);
    this.#scheduleTurn();
  }

  #changedMtu(path: Path): DataPlaneCommand[] {
    return path.appliedMtuBytes === path.prober.mtuBytes ? [] : [this.#mtuCommand(path)];
  }

  #mtuCommand(path: Path): DataPlaneCommand {
    const { mtuBytes } = path.prober;
    path.appliedMtuBytes = mtuBytes;
    return { kind: 'setPathMtu', address: path.vtep.address, mtuBytes };
  }

  #scheduleTurn(): void {
    this.#cancel?.();
    this.#nextTurnMs = Number.POSITIVE_INFINITY;
    let firstMs = Number.POSITIVE_INFINITY;
    for (const path of this.#paths.values()) firstMs = Math.min(firstMs, this.#dueMs(path));
    this.#wakeBy(firstMs);
  }

  #wakeBy(dueMs: number): void {
    const atMs = Math.max(dueMs, this.#lastTurnMs + TURN_MS);
    if (atMs >= this.#nextTurnMs) return;
    this.#cancel?.();
    this.#nextTurnMs = atMs;
    this.#cancel = this.#deps.scope.at(atMs, () => this.#turn());
  }
}
