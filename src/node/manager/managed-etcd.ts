import type { Duplex } from 'node:stream';
import { setTimeout as delay } from 'node:timers/promises';
import type { Log } from '../../core/capabilities.ts';
import { StoreError } from '../../core/store-error.ts';
import type { EtcdClient } from '../../io/etcd/etcd-client.ts';
import type { EtcdMember } from '../../io/etcd/etcd-member.ts';
import type { MemberStart } from '../../io/etcd/member-flags.ts';
import type { MemberList } from '../../io/etcd/member-list.ts';
import type { PeerTunnels } from '../../io/etcd/peer-tunnels.ts';
import { MANAGER_PORT, type ManagerTrust, splitHostPort } from '../../io/manager-client.ts';
import { tlsClientOptions } from '../../io/pki/tls-options.ts';
import { agreeToUpgrade, connectUpgraded } from '../../io/upgrade.ts';
import { preconditionFailed } from '../../manager/spec/manager-error.ts';
import type { NodeRecord } from '../../manager/state/records.ts';
import type { Peer } from '../../pki/node-identity.ts';
import { type ManagerFiles, type ManagerPeer, ManagerPeers } from './manager-files.ts';

/** What a connection between two members of etcd asks for at a manager's address. */
const PROTOCOL = 'weft-etcd';
const PATH = '/weft/v1/etcd';
/** Another node may be joining as a manager at the time, and who is kept waiting asks again. */
const INVITATION_TIMEOUT_MS = 5_000;
const INVITATION_RETRY_MS = 500;
/** How long a manager that leaves waits until the others can do without it. */
const DEPARTURE_TIMEOUT_MS = 10_000;
/** Between two attempts to make room in a full database: each stops the member until its file is written anew. */
const ROOM_INTERVAL_MS = 60_000;

/** What {@link ManagedEtcd} works with. */
export interface ManagedEtcdOptions {
  readonly runDirectory: string;
  readonly log: Log;
  readonly trust: () => ManagerTrust;
  /** Returns the address that gossip has for a live node: a manager may have moved since all of them had a leader. */
  readonly addressOf: (nodeId: string) => string | undefined;
  /** The member of this host is none any more, or has lost its data. */
  readonly onLost: (error: unknown) => void;
}

/** The members of etcd that weft runs: the one of this host, and its ways to the others by the managers' address. */
export class ManagedEtcd {
  readonly #home: ManagerFiles;
  readonly #options: ManagedEtcdOptions;
  readonly #name: string;
  readonly #peers: ManagerPeers;
  readonly #tunnels: PeerTunnels;
  /** Started once, whoever asks for it first. */
  #member: Promise<EtcdMember> | undefined;
  /** Aborted when nobody needs it any more. */
  readonly #release = new AbortController();
  #client: EtcdClient | undefined;
  #madeRoomAtMs = Number.NEGATIVE_INFINITY;

  private constructor(
    home: ManagerFiles,
    options: ManagedEtcdOptions,
    known: { readonly name: string; readonly peers: ManagerPeers },
    tunnels: typeof PeerTunnels,
  ) {
    this.#home = home;
    this.#options = options;
    this.#name = known.name;
    this.#peers = known.peers;
    this.#tunnels = new tunnels({
      socketDirectory: this.#socketDirectory,
      name: known.name,
      log: options.log,
      connect: (peer) => this.#connect(peer),
    });
  }

  /** @param name - This host's node. */
  static async open(
    home: ManagerFiles,
    options: ManagedEtcdOptions,
    name: string,
  ): Promise<ManagedEtcd> {
    const { PeerTunnels: tunnels } = await import('../../io/etcd/peer-tunnels.ts');
    const peers = await ManagerPeers.read(home.peersFile);
    const members = new ManagedEtcd(home, options, { name, peers }, tunnels);
    await members.#tunnels.setPeers(peers.all.map(({ nodeId }) => nodeId));
    return members;
  }

  /**
   * Starts this host's member, or takes over one that runs.
   *
   * @returns its endpoint
   * @throws {MemberError} if it cannot be started
   * @throws {StoreError} STORE_CLOSED after {@link ManagedEtcd.release}
   */
  async start(start: MemberStart): Promise<string> {
    if (this.#release.signal.aborted) throw new StoreError({ code: 'STORE_CLOSED' });
    this.#member ??= this.#launch(start);
    try {
      return (await this.#member).endpoint;
    } catch (error) {
      this.#member = undefined;
      throw error;
    }
  }

  async #launch(start: MemberStart): Promise<EtcdMember> {
    const { EtcdMember } = await import('../../io/etcd/etcd-member.ts');
    const { log, onLost } = this.#options;
    const { signal } = this.#release;
    return await EtcdMember.start({ ...this.#place, start, log, onLost, signal });
  }

  /**
   * Takes the managers of the cluster: first the ways to them, then the file that names them.
   *
   * @throws {FileError} DISK_REFUSES; {@link ManagedEtcd.savePeers} tries again
   */
  async setPeers(peers: readonly ManagerPeer[]): Promise<void> {
    this.#peers.set(peers);
    await this.#tunnels.setPeers(peers.map(({ nodeId }) => nodeId));
    await this.#peers.save();
  }

  /** Writes the file that names the managers, if the disk has refused it. @throws {FileError} DISK_REFUSES */
  async savePeers(): Promise<void> {
    await this.#peers.save();
  }

  get peers(): readonly ManagerPeer[] {
    return this.#peers.all;
  }

  /**
   * Lets a node's member in, which has no data. etcd takes no member while another one is down. So managers that are
   * down lose their members first, and get new ones when they return.
   *
   * @returns the names that the member starts with
   * @throws {StoreError} STORE_NO_QUORUM if others are joining; {ManagerError} PRECONDITION if managers are locked
   */
  async invite(name: string, managers: readonly NodeRecord[]): Promise<readonly string[]> {
    const roster = await this.#roster();
    const others = managers.filter(({ id }) => id !== name && id !== this.#name);
    const lost = others.filter(({ state }) => state === 'down').map(({ id }) => id);
    const deadlineMs = performance.now() + INVITATION_TIMEOUT_MS;
    for (;;) {
      const answer = await roster.invite(name);
      if (answer.kind === 'invited') return answer.members;
      if (performance.now() > deadlineMs) {
        const reason = answer.kind === 'busy' ? answer.reason : 'its old member is still there';
        throw this.#refusal(`node ${name} cannot be a manager yet: ${reason}`, others);
      }
      const unwanted = answer.kind === 'member' ? [name, ...lost] : lost;
      await roster.remove(new Set(unwanted));
      await delay(INVITATION_RETRY_MS);
    }
  }

  /** Names the manager that keeps a new member out, if there is one. */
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

  /** Gives votes to those who have caught up, and removes those whose nodes are no managers any more. */
  async tend(): Promise<void> {
    const roster = await this.#roster();
    await roster.promote();
    await roster.retain(new Set([this.#name, ...this.#peers.all.map(({ nodeId }) => nodeId)]));
  }

  /** Lets this host's member take writes again if its database was full: see {@link clearSpaceAlarm}. */
  async makeRoom(): Promise<void> {
    if (performance.now() - this.#madeRoomAtMs < ROOM_INTERVAL_MS) return;
    const { clearSpaceAlarm } = await import('../../io/etcd/nospace-alarm.ts');
    const { addressOf } = this.#options;
    const isAbsent = (name: string) => addressOf(name) === undefined;
    const client = await this.#openClient();
    const isFull = await clearSpaceAlarm(client, await this.#endpoint(), isAbsent);
    if (!isFull) return;
    this.#madeRoomAtMs = performance.now();
    this.#options.log.warn({}, 'the database of etcd was full: its history is forgotten');
  }

  /** Takes a connection that another manager's member has made, if it is one's. */
  accept(socket: Duplex, peer: Peer): void {
    const nodeId =
      peer.kind === 'node' && peer.identity.role === 'manager' ? peer.identity.nodeId : '';
    if (this.#peers.addressOf(nodeId) === undefined) {
      socket.end('HTTP/1.1 403 Forbidden\r\nConnection: close\r\n\r\n');
      return;
    }
    agreeToUpgrade(socket, PROTOCOL);
    this.#tunnels.accept(socket);
  }

  /** Lets go of the member, which goes on by itself, without the others. It is not to be started here again. */
  async release(): Promise<void> {
    this.#release.abort();
    this.#client?.close();
    const member = await this.#member?.catch(() => undefined); // whoever starts it is told why it cannot be
    await member?.release();
    await this.#tunnels.close();
  }

  /** Takes this host's member out, so that the others can do without it. The last one has nobody to tell. */
  async depart(): Promise<void> {
    const roster = await this.#roster();
    const others = (await roster.list()).filter(({ name }) => name !== this.#name);
    if (others.length === 0) return;
    await roster.handOver(await this.#endpoint());
    const deadlineMs = performance.now() + DEPARTURE_TIMEOUT_MS;
    const kept = new Set(others.map(({ name }) => name));
    while ((await roster.retain(kept)).length > 0 && performance.now() < deadlineMs) {
      await delay(INVITATION_RETRY_MS);
    }
  }

  /** Ends this host's member, and deletes its data. */
  async erase(): Promise<void> {
    await this.release();
    const { eraseMember } = await import('../../io/etcd/etcd-member.ts');
    await eraseMember(this.#place);
  }

  get #socketDirectory(): string {
    return `${this.#options.runDirectory}/etcd`;
  }

  get #place(): { dataDirectory: string; socketDirectory: string; name: string } {
    const { memberDirectory: dataDirectory } = this.#home;
    return { dataDirectory, socketDirectory: this.#socketDirectory, name: this.#name };
  }

  async #connect(peer: string): Promise<Duplex> {
    const address = this.#peers.addressOf(peer);
    if (address === undefined) throw new Error(`Node ${peer} is no manager`);
    const { host: known, port } = splitHostPort(address, MANAGER_PORT);
    const host = this.#options.addressOf(peer) ?? known;
    const options = tlsClientOptions(this.#options.trust());
    return await connectUpgraded({ host, port, options, path: PATH, protocol: PROTOCOL });
  }

  async #roster(): Promise<MemberList> {
    const { MemberList: Roster } = await import('../../io/etcd/member-list.ts');
    return new Roster({
      client: await this.#openClient(),
      log: this.#options.log,
      noteHealth: (isHealthy) => this.#tunnels.noteHealth(isHealthy),
    });
  }

  async #openClient(): Promise<EtcdClient> {
    if (this.#client === undefined) {
      const { EtcdClient: Client } = await import('../../io/etcd/etcd-client.ts');
      const endpoints = [await this.#endpoint()];
      this.#client = await Client.open({ endpoints, log: this.#options.log });
    }
    return this.#client;
  }

  /** Of this host's member. */
  async #endpoint(): Promise<string> {
    return await this.start({ kind: 'resume' });
  }
}
