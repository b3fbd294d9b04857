import { type ChildProcess, spawn } from 'node:child_process';
import { once } from 'node:events';
import { mkdirSync, mkdtempSync } from 'node:fs';
import { connect, createServer, type Server, type Socket } from 'node:net';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import type { Test } from 'tap';
import { SILENT_LOG } from '../../src/core/capabilities.ts';
import { EtcdClient } from '../../src/io/etcd/etcd-client.ts';
import { EtcdMember, eraseMember, type MemberPlace } from '../../src/io/etcd/etcd-member.ts';
import type { MemberError } from '../../src/io/etcd/member-error.ts';
import type { MemberStart } from '../../src/io/etcd/member-flags.ts';
import { MemberList } from '../../src/io/etcd/member-list.ts';
import { PeerTunnels } from '../../src/io/etcd/peer-tunnels.ts';
import { eventually } from './cluster.ts';

/**
 * Waits for the end of who has the other end of its standard input, be it by SIGKILL, and removes what that has
 * left: members outlive the agent, and so they would outlive a test. They are known by their working directories.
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

/** A connection between two hosts. While it is cut, what is sent waits, and neither side hears of anything. */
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
    from.on('error', () => {}); // it closes then
    from.on('close', () => this.#isCut || to.destroy());
  }
}

/** A manager's host: a member of etcd, and an agent that comes and goes. */
export class EtcdHost {
  readonly place: MemberPlace;
  /** Why the member that was started last has ended for good. */
  lost: Promise<MemberError> | undefined;
  member: EtcdMember | undefined;
  tunnels: PeerTunnels | undefined;
  isCut = false;
  readonly #hosts: EtcdHosts;

  constructor(hosts: EtcdHosts, place: MemberPlace) {
    this.#hosts = hosts;
    this.place = place;
  }

  get name(): string {
    return this.place.name;
  }

  /** Starts an agent, as far as etcd is concerned. @param peers - Names of all members. */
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

  /** Ends the agent, and not the member. */
  async leave(): Promise<void> {
    await this.tunnels?.close();
    await this.member?.release();
  }

  /** Ends both, and removes what the member has. */
  async erase(): Promise<void> {
    await this.leave();
    await eraseMember(this.place);
  }
}

/** Hosts with members of etcd, and wires between them. All that they are is gone after the test. */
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

  /** @param t - They are gone after it. */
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

  /** Lets a host join, and gives it a vote. @param via - A member. */
  async join(host: EtcdHost, via: EtcdHost): Promise<void> {
    const roster = await this.roster(via);
    const members = await eventually(`${host.name} is invited`, async () => {
      const invitation = await roster.invite(host.name);
      return invitation.kind === 'invited' ? invitation.members : undefined;
    });
    for (const { tunnels } of this.all) await tunnels?.setPeers(members);
    await host.start({ kind: 'join', members }, members);
    await eventually(`${host.name} has a vote`, async () =>
      (await roster.promote()).includes(host.name) ? true : undefined,
    );
  }

  /** A client of the member on one host alone, closed after the test. */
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

  /** The host whose member leads. */
  leader(): Promise<EtcdHost> {
    return eventually('a member leads', async () => {
      for (const host of this.all) {
        const client = await this.client(host);
        const [endpoint = ''] = client.endpoints;
        const status = await client.callAt(endpoint, 'Maintenance/Status', {}).catch(() => {});
        if (status !== undefined && status.leader === status.header.memberId) return host;
      }
      return undefined;
    });
  }

  /** Cuts a host off from all others, or ends that. */
  setCut(host: EtcdHost, isCut: boolean): void {
    host.isCut = isCut;
    for (const { from, to, wire } of this.#wires) wire.setCut(from.isCut || to.isCut);
  }

  /** Connects the tunnels of two hosts. Waits as long as one of them is cut off. */
  async connect(from: EtcdHost, name: string): Promise<Socket> {
    const to = this.all.find((host) => host.name === name);
    if (to?.tunnels === undefined) throw new Error(`Nobody listens on ${name}`);
    while (from.isCut || to.isCut) await new Promise((resolve) => setTimeout(resolve, 20));
    const [near, one] = await this.#pair();
    const [other, far] = await this.#pair();
    const wire = new Wire(one, other);
    this.#wires.push({ from, to, wire });
    to.tunnels.accept(far);
    return near;
  }

  /** One after the other, so that it is clear which belong together. */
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
