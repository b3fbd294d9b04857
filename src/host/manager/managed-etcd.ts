import type { Duplex } from 'node:stream';
import { setTimeout as delay } from 'node:timers/promises';
import type { Log } from '../../core/capabilities.ts';
import { farthestMs, type RoundTripOf } from '../../core/distance.ts';
import { splitHostPort } from '../../core/net/ip.ts';
import { StoreError } from '../../core/store-error.ts';
import { connectUpgraded } from '../../io/http/upgrade.ts';
import type { Caller } from '../../io/pki/tls-options.ts';
import { tlsClientOptions } from '../../io/pki/tls-options.ts';
import type { ManagerCandidate } from '../../manager/objects/managers.ts';
import type { NodeRecord } from '../../manager/state/records.ts';
import { preconditionFailed } from '../../protocol/http/manager-error.ts';
import { MANAGER_PORT } from '../../protocol/manager-port.ts';
import { PEER_ROUTES } from '../../protocol/peer-routes.ts';
import type { EtcdClient } from '../../store/etcd/etcd-client.ts';
import type { EtcdMember } from '../../store/etcd/etcd-member.ts';
import type { MemberStart } from '../../store/etcd/member-flags.ts';
import type { MemberList } from '../../store/etcd/member-list.ts';
import {
  type EtcdVersion,
  parseVersion,
  refuseNewMember,
} from '../../store/etcd/member-version.ts';
import type { PeerTunnels } from '../../store/etcd/peer-tunnels.ts';
import { type ManagerFiles, type ManagerPeer, ManagerPeers } from './manager-files.ts';

/** Timeout for a tunnel's TCP connection. The peer's kernel accepts it even if the peer is busy. */
const CONNECT_TIMEOUT_MS = 1_000;
/** Round trips added to that timeout, so that the repeated SYN counts, which follows after 1 s. */
const CONNECT_ROUND_TRIPS = 2;
/** Timeout for adding a member while another may be joining. The new manager then retries. */
const INVITATION_TIMEOUT_MS = 5_000;
const INVITATION_RETRY_MS = 500;
/** Timeout for a leaving manager to remove its etcd member. */
const DEPARTURE_TIMEOUT_MS = 10_000;
/** Minimum interval between defragmentations, each of which blocks the member. */
const RECLAIM_INTERVAL_MS = 60_000;

export interface ManagedEtcdOptions {
  readonly runDirectory: string;
  readonly log: Log;
  readonly trust: () => Caller;
  /** Returns a live node's address from gossip, which may be newer than the stored one. */
  readonly addressOf: (nodeId: string) => string | undefined;
  readonly roundTripOf: RoundTripOf;
  /** Returns the managers that this node's assignments name. */
  readonly assignedManagers: () => readonly ManagerPeer[];
  readonly etcdVersionsOf: (nodeId: string) => Promise<readonly string[] | undefined>;
  /** Called when this host's etcd member was removed or has lost its data. */
  readonly onLost: (error: unknown) => void;
}

/** This host's member of the etcd that weft runs, and the tunnels for its peer traffic. */
export class ManagedEtcd {
  readonly #files: ManagerFiles;
  readonly #options: ManagedEtcdOptions;
  readonly #name: string;
  readonly #peers: ManagerPeers;
  readonly #tunnels: PeerTunnels;
  /** Local etcd member. The first caller starts the member, and later callers share the promise. */
  #member: Promise<EtcdMember> | undefined;
  readonly #release = new AbortController();
  #client: EtcdClient | undefined;
  #reclaimedAtMs = Number.NEGATIVE_INFINITY;

  private constructor(
    files: ManagerFiles,
    options: ManagedEtcdOptions,
    known: { readonly name: string; readonly peers: ManagerPeers },
    tunnels: typeof PeerTunnels,
  ) {
    this.#files = files;
    this.#options = options;
    this.#name = known.name;
    this.#peers = known.peers;
    this.#tunnels = new tunnels({
      socketDirectory: this.#socketDirectory,
      name: known.name,
      log: options.log,
      roundTripOf: options.roundTripOf,
      connect: (peer) => this.#connect(peer),
    });
  }

  /** Opens the tunnels to the saved managers, but starts no member. `name` is the node ID. */
  static async open(
    files: ManagerFiles,
    options: ManagedEtcdOptions,
    name: string,
  ): Promise<ManagedEtcd> {
    const { PeerTunnels: tunnels } = await import('../../store/etcd/peer-tunnels.ts');
    const peers = await ManagerPeers.read(files.peersFile, options.log);
    const members = new ManagedEtcd(files, options, { name, peers }, tunnels);
    await members.#tunnels.setPeers(peers.all.map(({ nodeId }) => nodeId));
    return members;
  }

  /**
   * Starts this host's member or adopts a running one, and returns its client endpoint.
   *
   * @throws {MemberError} if the member cannot be started
   * @throws {StoreError} STORE_CLOSED after {@link release}
   */
  async start(start: MemberStart): Promise<string> {
    if (this.#peers.isLost && !this.#release.signal.aborted) await this.#assumePeers();
    if (this.#release.signal.aborted) throw new StoreError({ code: 'STORE_CLOSED' });
    this.#member ??= this.#launch(start);
    try {
      return (await this.#member).endpoint;
    } catch (error) {
      this.#member = undefined;
      throw error;
    }
  }

  /** Reaches the other members without the saved list, which the open store then replaces. */
  async #assumePeers(): Promise<void> {
    this.#peers.assume(this.#options.assignedManagers());
    await this.#tunnels.setPeers(this.peers.map(({ nodeId }) => nodeId));
  }

  async #launch(start: MemberStart): Promise<EtcdMember> {
    const { EtcdMember } = await import('../../store/etcd/etcd-member.ts');
    const { log, onLost } = this.#options;
    const { signal } = this.#release;
    return await EtcdMember.start({ ...this.#place, start, log, onLost, signal });
  }

  /** Updates the tunnels, then saves the list. {@link savePeers} retries a failed write. */
  async setPeers(peers: readonly ManagerPeer[]): Promise<void> {
    this.#peers.set(peers);
    await this.#tunnels.setPeers(peers.map(({ nodeId }) => nodeId));
    await this.#peers.save();
  }

  /** Saves the list of managers if an earlier write failed. */
  async savePeers(): Promise<void> {
    await this.#peers.save();
  }

  get peers(): readonly ManagerPeer[] {
    return this.#peers.all;
  }

  /** Returns the version of etcd's cluster, or undefined if this host's member does not tell it. */
  async clusterVersion(): Promise<EtcdVersion | undefined> {
    return await (await this.#member)?.clusterVersion();
  }

  /**
   * Checks the etcd of a future manager. One that tells no versions passes, and checks them itself.
   *
   * @throws {ManagerError} PRECONDITION if none of its programs may run a member
   */
  async requireFit(candidate: ManagerCandidate): Promise<void> {
    const versions =
      'nodeId' in candidate
        ? await this.#options.etcdVersionsOf(candidate.nodeId)
        : candidate.etcdVersions;
    if (versions === undefined) return;
    const reason = refuseNewMember(versions.map(parseVersion), await this.clusterVersion());
    if (reason === undefined) return;
    throw preconditionFailed(`Cannot make ${candidate.hostname} a manager: ${reason}`);
  }

  /**
   * Adds an etcd member for a new manager.
   *
   * First removes the members of managers that are down, because etcd refuses additions while a
   * member is down. Those managers get new members when they return.
   *
   * @returns the names of the members in the new member's initial cluster
   * @throws {StoreError} STORE_NO_QUORUM if other managers are joining
   * @throws {ManagerError} PRECONDITION if a manager is locked
   */
  async invite(name: string, managers: readonly NodeRecord[]): Promise<readonly string[]> {
    const memberList = await this.#memberList();
    const others = managers.filter(({ id }) => id !== name && id !== this.#name);
    const lost = others.filter(({ state }) => state === 'down').map(({ id }) => id);
    const deadlineMs = performance.now() + INVITATION_TIMEOUT_MS;
    for (;;) {
      const answer = await memberList.invite(name);
      if (answer.kind === 'invited') return answer.members;
      if (performance.now() > deadlineMs) {
        const reason = answer.kind === 'busy' ? answer.reason : 'its old member is still there';
        throw this.#refusal(`node ${name} cannot be a manager yet: ${reason}`, others);
      }
      const unwanted = answer.kind === 'member' ? [name, ...lost] : lost;
      await memberList.remove(new Set(unwanted));
      await delay(INVITATION_RETRY_MS);
    }
  }

  /** Builds the error for a refused member. Names a locked or unreachable manager, if any. */
  #refusal(reason: string, others: readonly NodeRecord[]): Error {
    const live = others.filter(({ state }) => state !== 'down');
    const locked = live.find(({ managerState }) => managerState === 'locked')?.description.hostname;
    if (locked !== undefined) {
      return preconditionFailed(
        `manager ${locked} is locked: run "weft unlock" on it, or "weft node demote ${locked}"`,
      );
    }
    const silent = live.find(
      ({ id, managerState }) =>
        managerState === 'unreachable' || this.#options.addressOf(id) === undefined,
    )?.description.hostname;
    const advice =
      silent === undefined ? '' : `. If manager ${silent} is lost: weft node demote ${silent}`;
    return new StoreError({ code: 'STORE_NO_QUORUM', reason: reason + advice });
  }

  /** Promotes learners that have caught up, and removes the members of former managers. */
  async maintain(): Promise<void> {
    if (this.#peers.isLost) return; // An assumed list must not cost a manager its member.
    const memberList = await this.#memberList();
    await memberList.promote();
    await memberList.retain(new Set([this.#name, ...this.#peers.all.map(({ nodeId }) => nodeId)]));
  }

  /** Makes the member writable again after its database was full. */
  async reclaimSpace(): Promise<void> {
    if (performance.now() - this.#reclaimedAtMs < RECLAIM_INTERVAL_MS) return;
    const { clearSpaceAlarm } = await import('../../store/etcd/nospace-alarm.ts');
    const { addressOf } = this.#options;
    const isAbsent = (name: string) => addressOf(name) === undefined;
    const client = await this.#openClient();
    const isFull = await clearSpaceAlarm(client, await this.#endpoint(), isAbsent);
    if (!isFull) return;
    this.#reclaimedAtMs = performance.now();
    this.#options.log.warn({}, 'the database of etcd was full: its history was compacted');
  }

  isPeer(nodeId: string): boolean {
    return this.#peers.addressOf(nodeId) !== undefined;
  }

  /** Joins a peer's tunnel to the local member. */
  accept(socket: Duplex): void {
    this.#tunnels.accept(socket);
  }

  /** Closes the tunnels and ends the supervision for good. The etcd process keeps running. */
  async release(): Promise<void> {
    this.#release.abort();
    this.#client?.close();
    const member = await this.#member?.catch(() => undefined); // Ignore a failed etcd startup here, because `start` reports it.
    await member?.release();
    await this.#tunnels.close();
  }

  /** Moves Raft's leadership to another member, so that this one's end causes no election. */
  async handOver(): Promise<void> {
    const memberList = await this.#memberList();
    await memberList.handOver(await this.#endpoint());
  }

  /** Removes this host's member from the quorum, unless it is the last member. */
  async depart(): Promise<void> {
    const memberList = await this.#memberList();
    const others = (await memberList.list()).filter(({ name }) => name !== this.#name);
    if (others.length === 0) return;
    await this.handOver();
    const deadlineMs = performance.now() + DEPARTURE_TIMEOUT_MS;
    const kept = new Set(others.map(({ name }) => name));
    while ((await memberList.retain(kept)).length > 0 && performance.now() < deadlineMs) {
      await delay(INVITATION_RETRY_MS);
    }
  }

  async erase(): Promise<void> {
    await this.release();
    const { eraseMember } = await import('../../store/etcd/etcd-member.ts');
    await eraseMember(this.#place);
  }

  get #socketDirectory(): string {
    return `${this.#options.runDirectory}/etcd`;
  }

  get #place(): { dataDirectory: string; socketDirectory: string; name: string } {
    const { memberDirectory: dataDirectory } = this.#files;
    return { dataDirectory, socketDirectory: this.#socketDirectory, name: this.#name };
  }

  async #connect(peer: string): Promise<Duplex> {
    const address = this.#peers.addressOf(peer);
    if (address === undefined) throw new Error(`Node ${peer} is no manager`);
    const { host: known, port } = splitHostPort(address, MANAGER_PORT);
    const host = this.#options.addressOf(peer) ?? known;
    const options = tlsClientOptions(this.#options.trust());
    const target = { host, port, options, route: PEER_ROUTES.EtcdTunnel };
    const connectTimeoutMs =
      CONNECT_TIMEOUT_MS + CONNECT_ROUND_TRIPS * this.#options.roundTripOf(peer);
    return await connectUpgraded({ ...target, connectTimeoutMs });
  }

  async #memberList(): Promise<MemberList> {
    const { MemberList: List } = await import('../../store/etcd/member-list.ts');
    return new List({
      client: await this.#openClient(),
      log: this.#options.log,
      noteHealth: (isHealthy) => this.#tunnels.noteHealth(isHealthy),
    });
  }

  async #openClient(): Promise<EtcdClient> {
    if (this.#client === undefined) {
      const { EtcdClient: Client } = await import('../../store/etcd/etcd-client.ts');
      const endpoints = [await this.#endpoint()];
      const { log, roundTripOf } = this.#options;
      const roundTripMs = () =>
        farthestMs(
          this.peers.map(({ nodeId }) => nodeId),
          roundTripOf,
        );
      this.#client = await Client.open({ endpoints, log, roundTripMs });
    }
    return this.#client;
  }

  /** Returns the client endpoint of this host's etcd member, and starts the member if necessary. */
  async #endpoint(): Promise<string> {
    return await this.start({ kind: 'resume' });
  }
}
