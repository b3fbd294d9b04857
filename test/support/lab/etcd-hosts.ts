import { type ChildProcess, spawn } from 'node:child_process';
import { once } from 'node:events';
import { mkdirSync, mkdtempSync } from 'node:fs';
import { connect, createServer, type Server, type Socket } from 'node:net';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import type { Test } from 'tap';
import { SILENT_LOG } from '../../../src/core/capabilities.ts';
import { EtcdClient } from '../../../src/store/etcd/etcd-client.ts';
import { EtcdMember, eraseMember, type MemberPlace } from '../../../src/store/etcd/etcd-member.ts';
import type { MemberError } from '../../../src/store/etcd/member-error.ts';
import type { MemberStart } from '../../../src/store/etcd/member-flags.ts';
import { MemberList } from '../../../src/store/etcd/member-list.ts';
import { PeerTunnels } from '../../../src/store/etcd/peer-tunnels.ts';
import { eventually } from './cluster.ts';

/**
 * Cleanup script that runs when its stdin closes, even if the test process dies from SIGKILL. etcd
 * members outlive their agent, so they would outlive the test too. The script finds the members by
 * working directory, kills them, and deletes their files.
 */
const GUARD_SCRIPT = `read -r never
for sockets in "$1"/*/s; do
  for directory in /proc/[0-9]*/cwd; do
    [ "$directory" -ef "$sockets" ] || continue
    pid=\${directory#/proc/}
    kill -s KILL "\${pid%/cwd}"
  done
done
until rm -rf "$1"; do sleep 0.1; done
`;

/**
 * Simulated connection between two hosts. While the connection is cut, data waits and neither side
 * sees an error.
 */
class Wire {
  readonly #ends: readonly [Socket, Socket];
  #isCut = false;

  constructor(one: Socket, other: Socket) {
    this.#ends = [one, other];
    this.#carry(one, other);
    this.#carry(other, one);
  }

  get isOver(): boolean {
    return this.#ends.every(({ destroyed }) => destroyed);
  }

  setCut(isCut: boolean): void {
    this.#isCut = isCut;
    for (const end of this.#ends) isCut ? end.pause() : end.resume();
  }

  #carry(from: Socket, to: Socket): void {
    from.on('data', (chunk) => {
      if (!to.write(chunk)) from.pause();
    });
    to.on('drain', () => this.#isCut || from.resume());
    from.on('end', () => to.end());
    from.on('error', () => {}); // A 'close' event follows.
    from.on('close', () => this.#isCut || to.destroy());
  }
}

/** Simulated manager host with an etcd member and an agent that can stop and restart. */
export class EtcdHost {
  readonly place: MemberPlace;
  /** Promise that resolves with the error if the most recently started member fails permanently. */
  lost: Promise<MemberError> | undefined;
  member: EtcdMember | undefined;
  tunnels: PeerTunnels | undefined;
  isCut = false;
  /** Number of this host's next connections that fail. */
  failingConnections = 0;
  readonly #hosts: EtcdHosts;

  constructor(hosts: EtcdHosts, place: MemberPlace) {
    this.#hosts = hosts;
    this.place = place;
  }

  get name(): string {
    return this.place.name;
  }

  /**
   * Starts the etcd-related parts of an agent: the peer tunnels and the member.
   *
   * @param peers - Names of all members.
   */
  async start(start: MemberStart, peers: readonly string[] = []): Promise<EtcdMember> {
    const { place } = this;
    const connectTo = (peer: string) => this.#hosts.connect(this, peer);
    this.tunnels = new PeerTunnels({ ...place, connect: connectTo, log: SILENT_LOG });
    await this.tunnels.setPeers(peers);
    const { promise, resolve: onLost } = Promise.withResolvers<MemberError>();
    this.lost = promise;
    this.member = await EtcdMember.start({ ...place, start, log: SILENT_LOG, onLost });
    return this.member;
  }

  /** Stops the simulated agent and leaves the etcd member running. */
  async leave(): Promise<void> {
    await this.tunnels?.close();
    await this.member?.release();
  }

  /** Stops the simulated agent and the etcd member, and deletes the member's data. */
  async erase(): Promise<void> {
    await this.leave();
    await eraseMember(this.place);
  }
}

/**
 * Group of simulated hosts with etcd members and connections. Test teardown removes their processes
 * and files.
 */
export class EtcdHosts {
  readonly all: readonly EtcdHost[];
  readonly directory: string;
  readonly #guard: ChildProcess;
  readonly #wires: { readonly from: EtcdHost; readonly to: EtcdHost; readonly wire: Wire }[] = [];
  readonly #server: Server;
  readonly #clients: EtcdClient[] = [];
  #lastPair: Promise<unknown> = Promise.resolve();

  private constructor(directory: string, names: readonly string[], guard: ChildProcess) {
    this.directory = directory;
    this.#guard = guard;
    this.all = names.map((name) => {
      const own = join(directory, name.slice(0, 4));
      mkdirSync(own);
      const socketDirectory = join(own, 's');
      return new EtcdHost(this, { name, dataDirectory: join(own, 'data'), socketDirectory });
    });
    this.#server = createServer({ allowHalfOpen: true });
  }

  /** Creates `size` hosts without starting their members. The teardown of `t` removes the hosts. */
  static async make(t: Pick<Test, 'teardown'>, size: number): Promise<EtcdHosts> {
    const directory = mkdtempSync(join(tmpdir(), 'weft-members-'));
    const guard = spawn('sh', ['-c', GUARD_SCRIPT, 'weft-guard', directory], {
      detached: true,
      stdio: ['pipe', 'ignore', 'ignore'],
    });
    const names = Array.from({ length: size }, (_, i) =>
      `${i + 1}`.padStart(4, 'n').padEnd(25, '0'),
    );
    const hosts = new EtcdHosts(directory, names, guard);
    t.teardown(() => hosts.close());
    await once(hosts.#server.listen(join(directory, 'wires')), 'listening');
    return hosts;
  }

  /**
   * Adds a host to etcd as a learner and promotes the learner to a voting member.
   *
   * @param via - Host of an existing member.
   */
  async join(host: EtcdHost, via: EtcdHost): Promise<void> {
    const roster = await this.roster(via);
    const members = await eventually(`${host.name} is invited`, async () => {
      const invitation = await roster.invite(host.name);
      return invitation.kind === 'invited' ? invitation.members : undefined;
    });
    for (const { tunnels } of this.all) await tunnels?.setPeers(members);
    await host.start({ kind: 'join', members }, members);
    await eventually(`${host.name} is a voting member`, async () =>
      (await roster.promote()).includes(host.name) ? true : undefined,
    );
  }

  /** Opens a client that connects only to one host's member. Test teardown closes the client. */
  async client({ place }: EtcdHost): Promise<EtcdClient> {
    const endpoints = [`unix:${join(place.socketDirectory, 'client:0')}`];
    const client = await EtcdClient.open({ endpoints, log: SILENT_LOG });
    this.#clients.push(client);
    return client;
  }

  async roster(host: EtcdHost): Promise<MemberList> {
    return new MemberList({
      client: await this.client(host),
      log: SILENT_LOG,
      noteHealth: (isHealthy) => host.tunnels?.noteHealth(isHealthy),
    });
  }

  /** Waits until etcd has a leader and returns the leader's host. */
  leader(): Promise<EtcdHost> {
    return eventually('etcd has a leader', async () => {
      for (const host of this.all) {
        const client = await this.client(host);
        const [endpoint = ''] = client.endpoints;
        const status = await client.callAt(endpoint, 'Maintenance/Status', {}).catch(() => {});
        if (status !== undefined && status.leader === status.header.memberId) return host;
      }
      return undefined;
    });
  }

  /** Isolates a host from all other hosts, or reconnects the host. */
  setCut(host: EtcdHost, isCut: boolean): void {
    host.isCut = isCut;
    for (const { from, to, wire } of this.#wires) wire.setCut(from.isCut || to.isCut);
  }

  /** Connects the peer tunnels of two hosts. Waits while either host is isolated. */
  async connect(from: EtcdHost, name: string): Promise<Socket> {
    const to = this.all.find((host) => host.name === name);
    if (to?.tunnels === undefined) {
      throw new Error(`Cannot connect to ${name}: the host has no peer tunnels`);
    }
    if (from.failingConnections > 0) {
      from.failingConnections -= 1;
      throw new Error(`Cannot connect to ${name}: the SYN is lost`);
    }
    while (from.isCut || to.isCut) await new Promise((resolve) => setTimeout(resolve, 20));
    const [near, one] = await this.#pair();
    const [other, far] = await this.#pair();
    const wire = new Wire(one, other);
    this.#wires.push({ from, to, wire });
    to.tunnels.accept(far);
    return near;
  }

  /**
   * Creates a pair of connected sockets. Calls run in sequence, so each accepted socket matches its
   * client.
   */
  #pair(): Promise<[Socket, Socket]> {
    this.#lastPair = this.#lastPair.then(async () => {
      const socket = connect({ path: join(this.directory, 'wires'), allowHalfOpen: true });
      const [accepted] = (await once(this.#server, 'connection')) as [Socket];
      return [socket, accepted];
    });
    return this.#lastPair as Promise<[Socket, Socket]>;
  }

  /** Ends and removes everything. */
  async close(): Promise<void> {
    if (this.#guard.exitCode !== null) return;
    for (const client of this.#clients) client.close();
    for (const host of this.all) this.setCut(host, false);
    for (const host of this.all) await host.leave();
    this.#server.close();
    this.#guard.stdin?.end();
    await once(this.#guard, 'exit');
  }
}
