import type { Packet } from '../core/net/packet.ts';
import { TokenBucket } from '../core/token-bucket.ts';
import type { FrameOutlet } from './flow-refuser.ts';
import {
  QUERY_INTERVAL_MS,
  QUERY_RESPONSE_MS,
  writeIgmpQuery,
  writeMldQuery,
} from './multicast/membership-messages.ts';
import type { MembershipEvent } from './multicast/multicast-commands.ts';
import type { Port } from './port.ts';
import type { Switch } from './switch.ts';

/** Rate limit of a port's reports. A burst holds three IGMPv2 reports for each possible group. */
const REPORTS_PER_SECOND = 20;
const REPORTS_BURST = 200;
/** Maximum size of a report: a jumbo frame. */
const REPORT_BYTES_MAX = 9_216;
/** Delay of the query for reports that may be lost: those of a new port, or above the rate limit. */
const REPAIR_DELAY_MS = 2_000;
/** Timeout of the response to any query except a periodic one. IGMP has no shorter timeout. */
const PROMPT_RESPONSE_MS = 100;

export interface SnoopingDeps {
  readonly view: DataView;
  readonly vswitch: Pick<Switch, 'networks'>;
  /** Arena offset of a buffer for queries, with the headroom that `outlet` needs. */
  readonly scratch: number;
  readonly outlet: Pick<FrameOutlet, 'toPort'>;
  readonly post: (event: MembershipEvent) => void;
}

interface SnoopedPort {
  readonly port: Port;
  readonly reports: TokenBucket;
  /** True if a query with a prompt response is due at `repairMs`. */
  needsRepair: boolean;
  repairMs: number;
}

/**
 * A packet thread's part of IGMP and MLD snooping (RFC 4541). Passes reports to the control thread,
 * which keeps the memberships. The first thread is the querier.
 */
export class Snooping {
  readonly #deps: SnoopingDeps;
  readonly #isQuerier: boolean;
  /** Ports on networks with multicast, by ID. The map is BOUNDED by the number of switch ports. */
  readonly #ports = new Map<number, SnoopedPort>();
  #isServing = false;
  #queriedMs = 0;

  constructor(deps: SnoopingDeps, isQuerier: boolean) {
    this.#deps = deps;
    this.#isQuerier = isQuerier;
  }

  /** Returns the switch port with `id`, if it exists on a network with multicast. */
  port(id: number): Port | undefined {
    return this.#ports.get(id)?.port;
  }

  add(port: Port, nowMs: number): void {
    if (this.#ports.has(port.id)) return;
    if (this.#ports.size === 0) this.#queriedMs = nowMs;
    const reports = new TokenBucket(REPORTS_PER_SECOND, REPORTS_BURST);
    const repairMs = nowMs + REPAIR_DELAY_MS;
    this.#ports.set(port.id, { port, reports, needsRepair: this.#isQuerier, repairMs });
  }

  remove({ id }: Port): void {
    if (this.#ports.delete(id)) this.#deps.post({ kind: 'membershipsEnded', portId: id });
  }

  /** Asks for the memberships that the previous agent knew. */
  serve(nowMs: number): void {
    this.#isServing = true;
    this.#queryAll(PROMPT_RESPONSE_MS, nowMs);
  }

  /** Passes a report to the control thread. Returns false if the report exceeds a limit. */
  report(port: Port, { start, length }: Packet, nowMs: number): boolean {
    const snooped = this.#ports.get(port.id);
    if (snooped === undefined || length > REPORT_BYTES_MAX) return false;
    if (!snooped.reports.take(nowMs)) {
      snooped.needsRepair = true;
      snooped.repairMs = nowMs + REPAIR_DELAY_MS;
      return false;
    }
    const frame = new Uint8Array(this.#deps.view.buffer, start, length).slice();
    this.#deps.post({ kind: 'membershipReport', vni: port.scope, portId: port.id, frame });
    return true;
  }

  /** Sends the queries that are due. A large backward step of the clock makes them due. */
  sweep(nowMs: number): void {
    if (!this.#isServing || this.#ports.size === 0) return;
    // The prompt queries come last, because each MLD query restarts the timer of a Linux host.
    const isDue = Math.abs(nowMs - this.#queriedMs) >= QUERY_INTERVAL_MS;
    if (isDue) this.#queryAll(QUERY_RESPONSE_MS, nowMs);
    for (const snooped of this.#ports.values()) {
      const leftMs = snooped.repairMs - nowMs;
      if (!snooped.needsRepair || (leftMs > 0 && leftMs <= 2 * REPAIR_DELAY_MS)) continue;
      snooped.needsRepair = false;
      this.#query(snooped.port, PROMPT_RESPONSE_MS);
    }
  }

  #queryAll(responseMs: number, nowMs: number): void {
    this.#queriedMs = nowMs;
    if (!this.#isQuerier) return;
    for (const { port } of this.#ports.values()) this.#query(port, responseMs);
  }

  #query(port: Port, responseMs: number): void {
    const { view, vswitch, scratch, outlet } = this.#deps;
    const gateway = vswitch.networks.get(port.scope)?.gateway;
    if (gateway === undefined) return;
    outlet.toPort(port, scratch, writeIgmpQuery(view, scratch, gateway, responseMs));
    if (port.address6 === undefined) return;
    outlet.toPort(port, scratch, writeMldQuery(view, scratch, responseMs));
  }
}
