// Model check of three managers under every order of partition, forced recovery, restore, restart
// and reconnection. The cluster state, IPAM and the choice of cluster use the real code. etcd's
// quorum, gossip and the network are modeled.

import { setImmediate } from 'node:timers/promises';
import { test } from 'tap';
import { SILENT_LOG } from '../../../src/core/capabilities.ts';
import type { StoreEntry } from '../../../src/core/store.ts';
import { systemScope } from '../../../src/io/system.ts';
import { claimAddress, claimNetwork } from '../../../src/manager/objects/addresses.ts';
import { managersOf } from '../../../src/manager/objects/managers.ts';
import {
  type RecoveryRequest,
  recoverCluster,
} from '../../../src/manager/objects/recover-cluster.ts';
import { clusterOf } from '../../../src/manager/state/cluster.ts';
import { ClusterState } from '../../../src/manager/state/cluster-state.ts';
import { type Draft, StateWriter } from '../../../src/manager/state/state-writer.ts';
import { RecoveryWatch } from '../../../src/node/session/recovery-watch.ts';
import { type ClusterSide, isBefore, type Recovery } from '../../../src/protocol/recovery.ts';
import { MemoryStore } from '../../../src/store/memory.ts';
import { FakeAgent } from '../../support/manager/manager-agent.ts';
import { ManagerLab } from '../../support/manager/manager-lab.ts';

type Entries = readonly StoreEntry[];

/** Clock offsets of the hosts in milliseconds. The second host is an hour slow. */
const CLOCKS = [0, -3_600_000, 5_000, 0];
const POOLS = { ipv4: [{ base: '10.0.0.0/8', subnetPrefix: 24 }], ipv6: [] };

/** Immutable cluster state. Thousands of orders make the same write to it, which runs only once. */
class Version {
  readonly recovery: Recovery | undefined;
  /** Addresses, subnet and VNI that the last write allocated. */
  readonly allocated: readonly string[];
  readonly #entries: Entries;
  readonly #successors = new Map<string, Version>();

  constructor(entries: Entries, recovery?: Recovery, allocated: readonly string[] = []) {
    this.#entries = entries;
    this.recovery = recovery;
    this.allocated = allocated;
  }

  recover(request: RecoveryRequest, nowMs: number): Promise<Version> {
    return this.#write([request, nowMs], (draft) => {
      recoverCluster(draft, request, { nowMs, id: `${nowMs}${request.hostname}` });
      return [];
    });
  }

  /** Allocates addresses on the shared network and creates a network. */
  give(network: string, holder: string): Promise<Version> {
    return this.#write([network, holder], (draft) => {
      const addresses = [1, 2, 3].map(
        (turn) =>
          claimAddress(draft, network, { holder: `${holder}-${turn}`, kind: 'task' }).address,
      );
      const claim = { ipv4: {}, ipv6: undefined, vni: undefined, pools: POOLS, hostRoutes: [] };
      const { subnet, vni } = claimNetwork(draft, `network-${holder}`, claim);
      return [...addresses, subnet, `VNI ${vni}`];
    });
  }

  /** @param inputs - All values besides the state on which `build` depends. */
  async #write(inputs: unknown[], build: (draft: Draft) => string[]): Promise<Version> {
    const name = JSON.stringify(inputs);
    const known = this.#successors.get(name);
    if (known !== undefined) return known;
    const store = new MemoryStore();
    await store.transact(
      [],
      this.#entries.map(({ key, value }) => ({ kind: 'put', key, value })),
    );
    const state = new ClusterState(store);
    await state.start();
    const allocated = await new StateWriter(store, state).write(build);
    const next = new Version((await store.list('')).entries, clusterOf(state).recovery, allocated);
    this.#successors.set(name, next);
    return next;
  }
}

/** Group of managers that share one cluster state. */
interface Side {
  version: Version;
  /** Number of voting managers. */
  readonly votes: number;
}

/** Modeled host. `side` is the cluster that the host manages, if any. */
interface Host {
  readonly id: string;
  side: Side | undefined;
  /** Copy of the cluster state that the host holds while it is partitioned. */
  snapshot: Version | undefined;
  isCutOff: boolean;
  /** Last announcement that `watch` got from each host. Gossip delivers only changes. */
  readonly heard: Map<Host, RecoveryWatch['followed']>;
  watch: RecoveryWatch;
}

class Model {
  readonly hosts: Host[];
  /** Holder of each address, subnet and VNI that any side has allocated. */
  readonly given = new Map<string, string>();
  readonly doubled: string[] = [];
  readonly recoveries: Recovery[] = [];
  readonly #backup: Version;
  readonly #network: string;
  #turn = 0;

  constructor(ids: readonly string[], backup: Version, network: string) {
    const side = { version: backup, votes: ids.length };
    this.#backup = backup;
    this.#network = network;
    this.hosts = [...ids, 'spare'].map((id) => ({
      id,
      side: id === 'spare' ? undefined : side,
      snapshot: undefined,
      isCutOff: false,
      heard: new Map(),
      watch: this.#watch(() => this.#host(id)),
    }));
  }

  cut(index: number): void {
    const host = this.hosts[index] as Host;
    host.isCutOff = true;
    host.snapshot = host.side?.version;
  }

  async force(index: number): Promise<void> {
    const host = this.hosts[index] as Host;
    if (host.side === undefined) return; // A worker cannot force a new cluster.
    const version = host.snapshot ?? host.side.version;
    const known = host.watch.followed?.recovery;
    await this.#recover(index, version, { kind: 'force', nodeId: host.id, known });
  }

  async restore(index: number): Promise<void> {
    await this.#recover(index, this.#backup, { kind: 'restore' });
  }

  restart(index: number): void {
    const host = this.hosts[index] as Host;
    host.watch.close();
    host.heard.clear();
    host.watch = this.#watch(() => host, host.watch.followed);
  }

  heal(): void {
    for (const host of this.hosts) {
      host.isCutOff = false;
      host.snapshot = undefined;
    }
  }

  /**
   * Exchanges announcements between hosts until nothing changes. Then every side with a quorum
   * allocates addresses.
   */
  async settle(): Promise<void> {
    for (let quiet = 0; quiet < 4; quiet += 1) {
      const before = this.#view();
      for (const host of this.hosts) {
        for (const other of this.hosts) {
          if (other === host) continue;
          const { followed } = this.#reaches(host, other) ? other.watch : {};
          if (followed === host.heard.get(other)) continue;
          host.heard.set(other, followed);
          host.watch.receiveAnnouncement(
            other.id,
            followed && JSON.parse(JSON.stringify(followed)),
          );
        }
      }
      await setImmediate();
      if (this.#view() !== before) quiet = 0;
    }
    this.#turn += 1;
    for (const [index, side] of [...this.leading.keys()].entries()) {
      const holder = `${this.#turn}-${index}`;
      side.version = await side.version.give(this.#network, holder);
      for (const name of side.version.allocated) {
        if (this.given.has(name)) this.doubled.push(`${name}: ${this.given.get(name)}, ${holder}`);
        this.given.set(name, holder);
      }
    }
  }

  /** Sides that have a quorum, each with the hosts that form the quorum. */
  get leading(): ReadonlyMap<Side, readonly Host[]> {
    const leading = new Map<Side, readonly Host[]>();
    for (const host of this.hosts) {
      const { side } = host;
      if (side === undefined || leading.has(side)) continue;
      const voters = this.hosts.filter(
        (other) => other.side === side && this.#reaches(host, other),
      );
      if (voters.length * 2 > side.votes) leading.set(side, voters);
    }
    return leading;
  }

  close(): void {
    for (const { watch } of this.hosts) watch.close();
  }

  async #recover(
    index: number,
    version: Version,
    request: Pick<RecoveryRequest, 'kind' | 'nodeId' | 'known'>,
  ): Promise<void> {
    const host = this.hosts[index] as Host;
    const nowMs = 1e12 + this.recoveries.length * 1_000 + (CLOCKS[index] ?? 0);
    const facts = { ...request, hostname: host.id, revision: 0 };
    host.side = { version: await version.recover(facts, nowMs), votes: 1 };
    if (host.isCutOff) host.snapshot = host.side.version;
    const { recovery } = host.side.version;
    if (recovery === undefined) throw new Error('The recovery is not noted');
    this.recoveries.push(recovery);
    await host.watch.follow({ recovery, managers: [host.id] });
  }

  #watch(hostOf: () => Host, followed?: RecoveryWatch['followed']): RecoveryWatch {
    return new RecoveryWatch(
      {
        scope: systemScope(SILENT_LOG),
        retryMs: 1,
        ask: async (manager) => this.#ask(hostOf(), this.#host(manager)),
        onFollow: async ({ recovery }) => {
          const host = hostOf();
          // A manager from before the recovery stops, and its host becomes a worker.
          if (isBefore(host.side?.version.recovery, recovery)) host.side = undefined;
        },
      },
      followed,
    );
  }

  #ask(host: Host, manager: Host): ClusterSide {
    const { side } = manager;
    const voters = side && this.leading.get(side);
    if (side === undefined || !this.#reaches(host, manager) || !voters?.includes(manager)) {
      throw new Error('It does not answer');
    }
    const { recovery } = side.version;
    return {
      managers: voters.map(({ id }) => id),
      ...(recovery === undefined ? {} : { recovery }),
    };
  }

  #host(id: string): Host {
    return this.hosts.find((host) => host.id === id) as Host;
  }

  #reaches(one: Host, other: Host): boolean {
    return one === other || (!one.isCutOff && !other.isCutOff);
  }

  #view(): string {
    return this.hosts.map(({ watch, side }) => `${watch.followed?.recovery.id} ${!side}`).join();
  }
}

/** Events by name. The spare host is not in a cluster until a backup is restored there. */
const EVENTS: Readonly<Record<string, (model: Model) => Promise<void> | void>> = {
  'cut off 1': (model) => model.cut(0),
  'force 1': (model) => model.force(0),
  'cut off 2': (model) => model.cut(1),
  'force 2': (model) => model.force(1),
  restore: (model) => model.restore(3),
  'restart 1 and 3': (model) => {
    model.restart(0);
    model.restart(2);
  },
  heal: (model) => model.heal(),
};

function* ordersOf(names: readonly string[]): Generator<readonly string[]> {
  if (names.length === 0) yield [];
  for (const name of names) {
    const rest = names.filter((other) => other !== name);
    for (const order of ordersOf(rest)) yield [name, ...order];
  }
}

test('exactly one cluster remains after any sequence of network partitions and disaster recoveries', {
  timeout: 600_000,
}, async (t) => {
  const lab = await ManagerLab.start({ isStateShared: true });
  for (const index of [1, 2, 3]) {
    await FakeAgent.join(lab, `host${index}`, 'manager', { advertiseAddress: `192.0.2.${index}` });
  }
  const { body: network } = await lab.post('/networks/create', { Name: 'app', Driver: 'overlay' });
  const ids = managersOf(lab.manager.state).map(({ id }) => id);
  lab.stop();
  const backup = new Version((await lab.store.list('')).entries);
  const faults: string[] = [];
  let count = 0;
  for (const order of ordersOf(Object.keys(EVENTS))) {
    const model = new Model(ids, backup, network.id ?? network.Id);
    for (const name of [...order, 'heal']) {
      await EVENTS[name]?.(model);
      await model.settle();
    }
    const found = faultsOf(model);
    if (found.length > 0) faults.push(`${order.join(', ')}: ${found.join('; ')}`);
    model.close();
    count += 1;
  }
  t.equal(count, 5_040);
  t.same(faults.slice(0, 5), []);
});

/**
 * Returns the violations at the end of a run. Only the last recovered cluster may lead, and all
 * hosts must follow it. No address may be allocated twice.
 */
function faultsOf(model: Model): readonly string[] {
  const last = model.recoveries.reduce((one, other) => (isBefore(one, other) ? other : one));
  const left = [...model.leading.keys()].map(({ version }) => version.recovery?.id);
  const followed = model.hosts.map(({ watch }) => watch.followed?.recovery.id);
  return [
    ...(left.join() === last.id ? [] : [`${left.join()} lead in place of ${last.id}`]),
    ...(followed.every((id) => id === last.id) ? [] : [`hosts follow ${followed.join()}`]),
    ...model.doubled,
  ];
}
