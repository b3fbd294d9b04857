import { type ChildProcess, spawn, spawnSync } from 'node:child_process';
import { once } from 'node:events';
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { setTimeout as delay } from 'node:timers/promises';
import type { Test } from 'tap';
import { SILENT_LOG } from '../../../src/core/capabilities.ts';
import { EtcdClient } from '../../../src/store/etcd/etcd-client.ts';
import { ETCD_TXN_OPS } from '../../../src/store/etcd-access.ts';

/** Reason for skipping the etcd tests, or false if etcd is installed. */
export const ETCD_MISSING: string | false =
  spawnSync('etcd', ['--version']).status !== 0 && 'needs the program etcd';

/** Process of one etcd member. Listens on unix sockets in a directory that all members share. */
export class EtcdServer {
  readonly name: string;
  readonly url: string;
  readonly #directory: string;
  readonly #args: readonly string[];
  #process: ChildProcess | undefined;

  constructor(directory: string, name: string, args: readonly string[]) {
    this.name = name;
    // etcd treats the HOST:PORT of a `unix` URL as a file name in its working directory.
    this.url = `unix:${join(directory, `client-${name}:0`)}`;
    this.#directory = directory;
    this.#args = args;
  }

  start(): void {
    const { name } = this;
    const client = `unix://client-${name}:0`;
    const peer = peerUrl(name);
    const options = {
      name,
      'data-dir': `data-${name}`,
      'listen-client-urls': client,
      'advertise-client-urls': client,
      'listen-peer-urls': peer,
      'initial-advertise-peer-urls': peer,
    };
    // A killed member leaves its socket file behind.
    rmSync(join(this.#directory, `client-${name}:0`), { force: true });
    const args = Object.entries(options).map(([option, value]) => `--${option}=${value}`);
    this.#process = spawn('setpriv', ['--pdeathsig=KILL', 'etcd', ...args, ...this.#args], {
      cwd: this.#directory,
      stdio: 'ignore',
    });
  }

  /** Sends a signal to the member. For SIGKILL and SIGTERM, waits until the process has exited. */
  async signal(signal: 'SIGKILL' | 'SIGTERM' | 'SIGSTOP' | 'SIGCONT'): Promise<void> {
    const server = this.#process;
    if (server === undefined || server.exitCode !== null || server.signalCode !== null) return;
    const ended = once(server, 'exit');
    server.kill(signal);
    if (signal === 'SIGKILL' || signal === 'SIGTERM') await ended;
  }
}

/**
 * etcd cluster for one test. Its processes and files are removed at teardown or when the test
 * process dies.
 */
export class EtcdCluster {
  readonly servers: readonly EtcdServer[];

  private constructor(servers: readonly EtcdServer[]) {
    this.servers = servers;
  }

  /**
   * Starts `size` members and waits for a leader.
   *
   * @param args - Additional etcd flags.
   */
  static async start(
    t: Pick<Test, 'teardown'>,
    size: number,
    args: readonly string[] = [],
  ): Promise<EtcdCluster> {
    const directory = mkdtempSync(join(tmpdir(), 'weft-etcd-'));
    // The members die with this process (see EtcdServer.start). A detached shell then deletes their
    // files.
    const guard = ['-c', 'read -r never; until rm -rf "$1"; do sleep 0.1; done', 'sh', directory];
    const sweeper = spawn('sh', guard, { stdio: ['pipe', 'ignore', 'ignore'], detached: true });
    const names = Array.from({ length: size }, (_, i) => `n${i + 1}`);
    const members = names.map((name) => `${name}=${peerUrl(name)}`).join(',');
    const all = [`--initial-cluster=${members}`, `--max-txn-ops=${ETCD_TXN_OPS}`, ...args];
    const cluster = new EtcdCluster(names.map((name) => new EtcdServer(directory, name, all)));
    t.teardown(async () => {
      await Promise.all(cluster.servers.map((server) => server.signal('SIGKILL')));
      sweeper.stdin.end();
      await once(sweeper, 'exit');
    });
    for (const server of cluster.servers) server.start();
    await cluster.leader();
    return cluster;
  }

  /**
   * Opens a client for all members.
   *
   * @param first - Member that the client tries first.
   */
  client(t: Test, first: EtcdServer | undefined = this.servers[0]): Promise<EtcdClient> {
    const others = this.servers.filter((server) => server !== first);
    const urls = [...(first === undefined ? [] : [first]), ...others].map(({ url }) => url);
    return openClient(t, urls);
  }

  /** Waits until a member reports itself as the leader, and returns that member. */
  async leader(): Promise<EtcdServer> {
    const endpoints = this.servers.map(({ url }) => url);
    const client = await EtcdClient.open({ endpoints, log: SILENT_LOG });
    try {
      for (;;) {
        for (const server of this.servers) {
          const status = await client
            .callAt(server.url, 'Maintenance/Status', {}, 500)
            .catch(() => {});
          if (status !== undefined && status.leader === status.header.memberId) return server;
        }
        await delay(20);
      }
    } finally {
      client.close();
    }
  }
}

/** Opens an etcd client that test teardown closes. */
export async function openClient(t: Test, endpoints: readonly string[]): Promise<EtcdClient> {
  const client = await EtcdClient.open({ endpoints, log: SILENT_LOG });
  t.teardown(() => client.close());
  return client;
}

function peerUrl(name: string): string {
  return `unix://peer-${name}:0`;
}
