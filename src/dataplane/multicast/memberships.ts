import type { Ip } from '../../core/net/ip.ts';
import { type GroupRecord, MEMBERSHIP_MS } from './membership-messages.ts';

/** Maximum number of groups of one endpoint. */
export const ENDPOINT_GROUPS_MAX = 64;
/** Maximum number of a node's groups on one network. Their list fits into one entry of gossip. */
export const NETWORK_GROUPS_MAX = 256;
/** Maximum number of a node's groups on all networks. */
export const NODE_GROUPS_MAX = 4_096;
/** Maximum number of known sources of a membership. With more, only a leave or the timeout ends it. */
const SOURCES_MAX = 64;

interface Membership {
  /** Sources that the endpoint wants. Undefined for any source. The set is BOUNDED by SOURCES_MAX. */
  readonly sources: ReadonlySet<string> | undefined;
  readonly expiryMs: number;
}

/** Switch port on a network with multicast. */
export interface MemberPort {
  readonly vni: number;
  readonly portId: number;
}

/** Group whose local members have changed. */
export interface ChangedGroup {
  readonly vni: number;
  readonly group: Ip;
}

/**
 * Group memberships of a node's endpoints. A switch port has one host, so a leave needs no query
 * for further members. Sources serve only to notice that an endpoint has given up its last source.
 */
export class Memberships {
  /** Number of joins that a bound has refused. */
  refusedJoins = 0;
  /** Memberships by port ID. Each map is BOUNDED by {@link ENDPOINT_GROUPS_MAX}, and not empty. */
  readonly #byPort = new Map<number, { vni: number; groups: Map<Ip, Membership> }>();
  /** Port IDs by VNI and group. BOUNDED by {@link NETWORK_GROUPS_MAX} and {@link NODE_GROUPS_MAX}. */
  readonly #byNetwork = new Map<number, Map<Ip, Set<number>>>();
  #groups = 0;

  get isEmpty(): boolean {
    return this.#groups === 0;
  }

  groupsOf(vni: number): Ip[] {
    return [...(this.#byNetwork.get(vni)?.keys() ?? [])];
  }

  membersOf(vni: number, group: Ip): number[] {
    return [...(this.#byNetwork.get(vni)?.get(group) ?? [])];
  }

  report(port: MemberPort, records: readonly GroupRecord[], nowMs: number): ChangedGroup[] {
    const changed: ChangedGroup[] = [];
    for (const record of records) {
      const { group } = record;
      const before = this.#byPort.get(port.portId)?.groups.get(group);
      const sources = sourcesAfter(before === undefined ? new Set() : before.sources, record);
      const isMember = sources?.size !== 0;
      if (isMember && before === undefined && !this.#hasRoom(port, group)) {
        this.refusedJoins += 1;
        continue;
      }
      if (isMember) this.#set(port, group, { sources, expiryMs: nowMs + MEMBERSHIP_MS });
      else if (before !== undefined) this.#delete(port, group);
      if (isMember !== (before !== undefined)) changed.push({ vni: port.vni, group });
    }
    return changed;
  }

  /** Ends all memberships of a switch port. */
  removePort(portId: number): ChangedGroup[] {
    return this.#end(portId, Number.POSITIVE_INFINITY);
  }

  /** Ends the memberships whose reports have stopped. */
  expire(nowMs: number): ChangedGroup[] {
    return [...this.#byPort.keys()].flatMap((portId) => this.#end(portId, nowMs));
  }

  #end(portId: number, untilMs: number): ChangedGroup[] {
    const port = this.#byPort.get(portId);
    if (port === undefined) return [];
    const { vni, groups } = port;
    const ended = [...groups].filter(([, { expiryMs }]) => expiryMs <= untilMs);
    for (const [group] of ended) this.#delete({ vni, portId }, group);
    return ended.map(([group]) => ({ vni, group }));
  }

  #hasRoom({ vni, portId }: MemberPort, group: Ip): boolean {
    if ((this.#byPort.get(portId)?.groups.size ?? 0) >= ENDPOINT_GROUPS_MAX) return false;
    const groups = this.#byNetwork.get(vni);
    if (groups?.has(group) === true) return true;
    return (groups?.size ?? 0) < NETWORK_GROUPS_MAX && this.#groups < NODE_GROUPS_MAX;
  }

  #set({ vni, portId }: MemberPort, group: Ip, membership: Membership): void {
    const port = this.#byPort.get(portId) ?? { vni, groups: new Map() };
    this.#byPort.set(portId, port);
    port.groups.set(group, membership);
    const groups = this.#byNetwork.get(vni) ?? new Map<Ip, Set<number>>();
    this.#byNetwork.set(vni, groups);
    if (!groups.has(group)) this.#groups += 1;
    groups.set(group, (groups.get(group) ?? new Set<number>()).add(portId));
  }

  #delete({ vni, portId }: MemberPort, group: Ip): void {
    const port = this.#byPort.get(portId);
    port?.groups.delete(group);
    if (port?.groups.size === 0) this.#byPort.delete(portId);
    const groups = this.#byNetwork.get(vni);
    const members = groups?.get(group);
    members?.delete(portId);
    if (members?.size !== 0) return;
    groups?.delete(group);
    this.#groups -= 1;
    if (groups?.size === 0) this.#byNetwork.delete(vni);
  }
}

/** Returns the sources that an endpoint wants after a record: none, some, or undefined for any. */
function sourcesAfter(
  before: Membership['sources'],
  { type, sources }: GroupRecord,
): Membership['sources'] {
  const bounded = (all: Set<string>) => (all.size > SOURCES_MAX ? undefined : all);
  switch (type) {
    case 'is-ex':
    case 'to-ex':
      return undefined;
    case 'to-in':
      return bounded(new Set(sources));
    case 'is-in': // A long list can span several reports.
      return bounded(new Set([...(before ?? []), ...sources]));
    case 'allow':
      return before && bounded(new Set([...before, ...sources]));
    case 'block':
      return before && new Set([...before].filter((source) => !sources.includes(source)));
  }
}
