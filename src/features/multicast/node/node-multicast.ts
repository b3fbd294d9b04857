import type { CancelSchedule } from '../../../core/capabilities.ts';
import { parseCidr } from '../../../core/net/address.ts';
import type { Ip } from '../../../core/net/ip.ts';
import type { Loop, Scope } from '../../../core/scope.ts';
import type { Json } from '../../../core/store.ts';
import { TokenBucket } from '../../../core/token-bucket.ts';
import { readReport } from '../../../dataplane/multicast/membership-messages.ts';
import { type ChangedGroup, Memberships } from '../../../dataplane/multicast/memberships.ts';
import type {
  MembershipEvent,
  MulticastCommand,
} from '../../../dataplane/multicast/multicast-commands.ts';
import { makeSenderMemory } from '../../../dataplane/multicast/sender-limits.ts';
import type { EndpointIndex } from '../../../node/gossip/endpoint-index.ts';
import type { NetworkAssignment } from '../../../protocol/session-protocol.ts';
import { AnnouncedGroups, groupsKey, writeGroups } from './announced-groups.ts';

/** Rate limit of each network's announcements. A task that joins and leaves in a loop gets no more. */
const ANNOUNCEMENTS_PER_SECOND = 1;
const ANNOUNCEMENTS_BURST = 5;
/** Delay of an announcement, in which further joins collect. */
const COLLECT_MS = 25;
/** Interval between attempts to announce above the rate limit. */
const RETRY_MS = 250;
/** Interval between checks for expired memberships, while the node has any. */
const EXPIRY_CHECK_MS = 30_000;
const NO_GROUPS = JSON.stringify(writeGroups([]));

export interface NodeMulticastDeps {
  readonly scope: Scope;
  readonly view: Pick<EndpointIndex, 'addTopic' | 'vteps' | 'vtepsVersion'>;
  readonly announce: (key: string, value: Json | undefined) => void;
  readonly notify: (commands: readonly MulticastCommand[]) => void;
}

interface MulticastNetwork {
  readonly id: string;
  readonly name: string;
  readonly vni: number;
  /** Groups whose receivers the packet threads do not know yet. Each update empties the set. */
  readonly changed: Set<Ip>;
  readonly announcements: TokenBucket;
  /** Latest announcement, as JSON. */
  announced: string;
  cancelAnnouncement: CancelSchedule | undefined;
}

/** Keeps local memberships, announces their groups, and tells the threads each one's receivers. */
export class NodeMulticast {
  readonly #deps: NodeMulticastDeps;
  readonly #memberships = new Memberships();
  /** Networks with multicast, by id and by VNI. The maps are BOUNDED by the number of networks. */
  readonly #byId = new Map<string, MulticastNetwork>();
  readonly #byVni = new Map<number, MulticastNetwork>();
  /** VTEP addresses by node, as of `#vtepsVersion`. The map is BOUNDED by the number of peers. */
  #vteps: ReadonlyMap<string, Ip> = new Map();
  #vtepsVersion = -1;
  readonly #groups = new AnnouncedGroups();
  readonly #expiry: Loop;
  readonly #warnings = new TokenBucket(1 / 60, 1);

  constructor(deps: NodeMulticastDeps) {
    this.#deps = deps;
    this.#groups.onChanged = (id, group) => this.#byId.get(id)?.changed.add(group);
    deps.view.addTopic(this.#groups);
    this.#expiry = deps.scope.loop('multicast memberships', () =>
      this.#changed(this.#memberships.expire(deps.scope.clock.nowMs())),
    );
  }

  get refusedJoins(): number {
    return this.#memberships.refusedJoins;
  }

  /** Counts the groups with local members on each network with multicast. */
  groupCounts(): { readonly network: string; readonly groups: number }[] {
    return Array.from(this.#byId.values(), ({ name, vni }) => ({
      network: name,
      groups: this.#memberships.groupsOf(vni).length,
    }));
  }

  /** Enables multicast on the assigned networks that have the option. Options never change. */
  define(networks: readonly NetworkAssignment[]): void {
    const ids = new Set(networks.filter(({ multicast }) => multicast).map(({ id }) => id));
    for (const known of this.#byId.values()) if (!ids.has(known.id)) this.#disable(known);
    for (const network of networks) if (!this.#byId.has(network.id)) this.#enable(network);
    this.follow();
  }

  #enable({ id, name, vni, subnet, multicast }: NetworkAssignment): void {
    if (multicast === undefined) return;
    const { copiesPerSecond } = multicast;
    const memory = makeSenderMemory(parseCidr(subnet).prefix);
    const network: MulticastNetwork = {
      id,
      name,
      vni,
      changed: new Set([...this.#groups.on(id).values()].flatMap((all) => [...all])),
      announcements: new TokenBucket(ANNOUNCEMENTS_PER_SECOND, ANNOUNCEMENTS_BURST),
      announced: NO_GROUPS,
      cancelAnnouncement: undefined,
    };
    this.#byId.set(id, network);
    this.#byVni.set(vni, network);
    this.#deps.notify([{ kind: 'setMulticast', vni, limit: { copiesPerSecond, memory } }]);
  }

  #disable({ id, vni, announced, cancelAnnouncement }: MulticastNetwork): void {
    cancelAnnouncement?.();
    this.#byId.delete(id);
    this.#byVni.delete(vni);
    this.#deps.notify([{ kind: 'setMulticast', vni }]);
    if (announced !== NO_GROUPS) this.#deps.announce(groupsKey(id), undefined);
  }

  receive(event: MembershipEvent): void {
    const { scope } = this.#deps;
    if (scope.isClosed) return;
    if (event.kind === 'membershipsEnded') {
      this.#changed(this.#memberships.removePort(event.portId));
      return;
    }
    const network = this.#byVni.get(event.vni);
    if (network === undefined) return;
    const nowMs = scope.clock.nowMs();
    const { refusedJoins } = this;
    this.#changed(this.#memberships.report(event, readReport(event.frame), nowMs));
    if (this.refusedJoins > refusedJoins && this.#warnings.take(nowMs)) {
      scope.log.warn({ network: network.name }, 'an endpoint joins too many multicast groups');
    }
  }

  /** Sends the changed groups to the packet threads. Call after each change of gossip's view. */
  follow(): void {
    if (this.#byId.size === 0) return;
    this.#followVteps();
    const commands: MulticastCommand[] = [];
    for (const network of this.#byId.values()) {
      for (const group of network.changed) commands.push(this.#setGroup(network, group));
      network.changed.clear();
    }
    if (commands.length > 0) this.#deps.notify(commands);
  }

  /** Marks the groups of the peers whose VTEP has appeared, moved or gone. */
  #followVteps(): void {
    const { view } = this.#deps;
    if (this.#vtepsVersion === view.vtepsVersion) return;
    const before = this.#vteps;
    this.#vtepsVersion = view.vtepsVersion;
    this.#vteps = new Map(Array.from(view.vteps(), ({ node, address }) => [node, address]));
    for (const { id, changed } of this.#byId.values()) {
      for (const [node, groups] of this.#groups.on(id)) {
        if (before.get(node) === this.#vteps.get(node)) continue;
        for (const group of groups) changed.add(group);
      }
    }
  }

  #setGroup({ id, vni }: MulticastNetwork, group: Ip): MulticastCommand {
    const vteps = new Set<Ip>();
    for (const [node, groups] of this.#groups.on(id)) {
      const vtep = groups.has(group) ? this.#vteps.get(node) : undefined;
      if (vtep !== undefined) vteps.add(vtep);
    }
    const portIds = this.#memberships.membersOf(vni, group);
    return { kind: 'setGroup', vni, group, portIds, vteps: [...vteps] };
  }

  #changed(changes: readonly ChangedGroup[]): void {
    for (const { vni, group } of changes) {
      const network = this.#byVni.get(vni);
      if (network === undefined) continue;
      network.changed.add(group);
      this.#announceIn(network, COLLECT_MS);
    }
    if (changes.length > 0) this.follow();
    if (!this.#memberships.isEmpty) this.#expiry.wake(EXPIRY_CHECK_MS);
  }

  #announceIn(network: MulticastNetwork, delayMs: number): void {
    const { scope, announce } = this.#deps;
    network.cancelAnnouncement ??= scope.after(delayMs, () => {
      network.cancelAnnouncement = undefined;
      const value = writeGroups(this.#memberships.groupsOf(network.vni));
      const text = JSON.stringify(value);
      if (text === network.announced) return;
      if (!network.announcements.take(scope.clock.nowMs())) {
        this.#announceIn(network, RETRY_MS);
        return;
      }
      try {
        announce(groupsKey(network.id), text === NO_GROUPS ? undefined : value);
        network.announced = text;
      } catch (error) {
        scope.log.error(
          { network: network.name, error: String(error) },
          'cannot announce the groups',
        );
      }
    });
  }
}
