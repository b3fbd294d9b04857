// Tests `weft capture`, `weft flows` and the per-peer counters with real packets.
import { execFileSync } from 'node:child_process';
import { once } from 'node:events';
import { readFileSync } from 'node:fs';
import { type Test, test } from 'tap';
import { formatIpv4 } from '../../../src/core/net/address.ts';
import { PROTO_ICMP } from '../../../src/core/net/packet.ts';
import { eventually, type LabAgent, WEFT } from '../../support/lab/cluster.ts';
import { canMakeLab, type Lab } from '../../support/lab/lab.ts';
import {
  HTTP_PORT,
  type PlacedTask,
  runningTasks,
  SERVER_COMMAND,
  TestClient,
  vipOf,
} from '../../support/lab/services.ts';
import { borrowCluster } from '../../support/lab/shared-cluster.ts';
import {
  type CapturedPacket,
  type CaptureFile,
  readPcapng,
} from '../../support/traffic/pcapng-reader.ts';

const PINGS = 5;
const PUBLISHED = 8080;

/** Describes a captured ping, for example as `web.1 in request 10.0.1.5 > 10.0.1.6`. */
function pingOf({ interface: { name }, direction, bytes }: CapturedPacket): string | undefined {
  if (bytes.readUInt16BE(12) !== 0x0800 || bytes[23] !== PROTO_ICMP) return undefined;
  const kind = { 8: 'request', 0: 'reply' }[bytes[34] ?? -1];
  const [from, to] = [bytes.readUInt32BE(26), bytes.readUInt32BE(30)].map(formatIpv4);
  return `${name} ${direction} ${kind} ${from} > ${to}`;
}

/** Counts the pings in a capture file, grouped by their {@link pingOf} description. */
function pingsIn({ packets }: CaptureFile): Readonly<Record<string, number>> {
  const counts: Record<string, number> = {};
  for (const ping of packets.map(pingOf)) {
    if (ping !== undefined) counts[ping] = (counts[ping] ?? 0) + 1;
  }
  return counts;
}

/** A `weft capture` process that runs on a host and writes to a file. */
class CaptureRun {
  readonly #ended: Promise<unknown>;
  readonly #file: string;
  readonly #child: ReturnType<Lab['spawn']>;
  #errors = '';

  constructor(lab: Lab, agent: LabAgent, name: string, args: readonly string[]) {
    this.#file = `${lab.folder}/${name}.pcapng`;
    const command = [process.execPath, WEFT, '-H', `unix://${agent.socket}`, 'capture', ...args];
    const script = `exec "$@" >${this.#file}`;
    this.#child = lab.spawn(agent.host, ['sh', '-c', script, 'sh', ...command]);
    this.#child.stderr?.on('data', (chunk) => {
      this.#errors += String(chunk);
    });
    this.#ended = once(this.#child, 'exit');
  }

  /** Waits until the capture has started, which the pcapng section header in the file shows. */
  async started(): Promise<void> {
    await eventually('the capture starts', async () => {
      if (this.#child.exitCode !== null) throw new Error(this.#errors);
      return this.#read().length > 0 || undefined;
    });
  }

  /** Stops the capture with SIGINT and returns the parsed file. */
  async interrupted(): Promise<CaptureFile> {
    this.#child.kill('SIGINT');
    return await this.ended();
  }

  async ended(): Promise<CaptureFile> {
    await this.#ended;
    return readPcapng(this.#read());
  }

  get isRunning(): boolean {
    return this.#child.exitCode === null;
  }

  /** Standard error output of the capture, including the final summary. */
  get errors(): string {
    return this.#errors;
  }

  #read(): Uint8Array {
    try {
      return readFileSync(this.#file);
    } catch {
      return new Uint8Array(0);
    }
  }
}

function shortName(service: string, { slot }: PlacedTask): string {
  return `${service}.${slot}`;
}

/** Checks that Wireshark's `capinfos`, if installed, counts the expected number of packets. */
function readByWireshark(t: Test, file: string, expected: number): void {
  let output: string;
  try {
    output = execFileSync('capinfos', ['-M', '-c', file], { encoding: 'utf8' });
  } catch (error) {
    if ((error as NodeJS.ErrnoException).code !== 'ENOENT') throw error;
    t.comment('capinfos is not installed');
    return;
  }
  t.match(output, new RegExp(`Number of packets:\\s+${expected}\\b`));
}

test('the CLI shows packets, flows and peer counters', {
  skip: !canMakeLab() && 'needs root',
  timeout: 240_000,
}, async (t) => {
  const cluster = await borrowCluster(t);
  const { lab, manager, agents, outside } = cluster;
  const [, worker] = agents;
  for (const [name, port] of [
    ['app', PUBLISHED],
    ['other', PUBLISHED + 1],
  ] as const) {
    await manager.weft('network', 'create', name);
    await manager.weft(
      ...['service', 'create', '--name', name, '--runtime', 'process', '--network', name],
      ...['--replicas', '2', '-p', `${port}:${HTTP_PORT}`, ...SERVER_COMMAND],
    );
  }
  const app = await runningTasks(cluster, 'app', 2);
  const other = await runningTasks(cluster, 'other', 2);
  const on = (tasks: readonly PlacedTask[], agent: LabAgent | undefined): PlacedTask =>
    tasks.find((task) => task.agent === agent)!;
  const here = on(app, manager);
  const there = on(app, worker);
  /**
   * Sends each ping with its own process. With `-c` above 1, ping waits only briefly for the last
   * reply.
   */
  const ping = async (from: PlacedTask, to: PlacedTask, count = PINGS): Promise<void> => {
    for (let sent = 0; sent < count; sent += 1) {
      await lab.exec(from.netns, ['ping', '-c', '1', '-W', '5', to.address]);
    }
  };
  await ping(here, there, 1); // Resolves the neighbor before the captures start.

  await t.test(
    'a packet capture contains both directions of a ping and no frames of other networks',
    async (t) => {
      const runs = {
        all: new CaptureRun(lab, manager, 'all', ['app']),
        task: new CaptureRun(lab, manager, 'task', ['app', '--task', shortName('app', here)]),
        peer: new CaptureRun(lab, manager, 'peer', ['app', '--peer', 'host2', '-s', '60']),
        other: new CaptureRun(lab, manager, 'other', ['other']),
      };
      for (const run of Object.values(runs)) await run.started();
      t.match(
        await manager.refused('capture', 'app'),
        'Cannot start a capture: 4 captures are already running on this node',
      );
      await Promise.all([ping(here, there), ping(on(other, manager), on(other, worker))]);
      const atTask = shortName('app', here);
      const fromTask = {
        [`${atTask} in request ${here.address} > ${there.address}`]: PINGS,
        [`${atTask} out reply ${there.address} > ${here.address}`]: PINGS,
      };
      const fromPeer = {
        [`peer host2 out request ${here.address} > ${there.address}`]: PINGS,
        [`peer host2 in reply ${there.address} > ${here.address}`]: PINGS,
      };
      const all = await runs.all.interrupted();
      t.same(pingsIn(all), { ...fromTask, ...fromPeer });
      t.same(pingsIn(await runs.task.interrupted()), fromTask);
      const peer = await runs.peer.interrupted();
      t.same(pingsIn(peer), fromPeer);
      t.ok(
        peer.packets.every(
          ({ bytes, originalBytes }) => bytes.length === 60 && originalBytes === 98,
        ),
        'frames are truncated to the snaplen',
      );
      const elsewhere = Object.keys(pingsIn(await runs.other.interrupted()));
      t.equal(elsewhere.length, 4);
      t.notOk(elsewhere.some((one) => one.split(/[^\d.]/).includes(here.address)));
      t.match(runs.all.errors, new RegExp(`^${all.packets.length} frames captured, 0 dropped\n$`));
      readByWireshark(t, `${lab.folder}/all.pcapng`, all.packets.length);
      const nowUs = Date.now() * 1_000;
      t.ok(
        all.packets.every(({ timeUs }) => Math.abs(nowUs - timeUs) < 60e6),
        'timestamps follow the wall clock',
      );
    },
  );

  await t.test(
    'a packet capture keeps oversized GSO frames whole and stops at the requested packet count',
    async (t) => {
      // TCP slow start sends small bursts first. The count is high because this phase lasts longer on
      // a slow machine.
      const [name, count] = [shortName('app', here), 1_000];
      const run = new CaptureRun(lab, manager, 'bulk', [
        'app',
        '--task',
        name,
        '-c',
        String(count),
      ]);
      await run.started();
      // TCP sizes its bursts by the measured rate, which is low on a busy machine. BBR ignores the minimum.
      const settings = ['net.ipv4.tcp_congestion_control=reno', 'net.ipv4.tcp_min_tso_segs=16'];
      await lab.exec(here.netns, ['sysctl', '-qw', ...settings]);
      const client = await TestClient.start(lab, here.netns);
      // On a fast machine the capture drops frames, so one transfer may not reach the count.
      while (run.isRunning) {
        const { sent, received } = await client.upload(`http://${there.address}`, 64 * 1024 * 1024);
        t.equal(received, sent, 'the upload arrives intact');
      }
      const { packets, interfaces } = await run.ended();
      t.equal(packets.length, count);
      t.same(
        interfaces.map((one) => one.name),
        [name],
      );
      t.ok(
        packets.some(
          ({ bytes, originalBytes }) => bytes.length > 10_000 && bytes.length === originalBytes,
        ),
        'some frames are complete superframes',
      );
    },
  );

  await t.test(
    'the diagnostic commands refuse an unknown network, task or peer and list the valid names',
    async (t) => {
      for (const [args, message] of [
        [['nowhere'], /Cannot find "nowhere" among the networks: expected .*app/],
        [
          ['app', '--task', 'x'],
          /Cannot find "x" among the tasks of this node on the network app: expected app\.\d/,
        ],
        [['app', '--peer', 'x'], /Cannot find "x" among the peers: expected host2/],
      ] as const) {
        t.match(await manager.refused('capture', ...args), message);
      }
    },
  );

  await t.test(
    'a flow is listed both on the node that load-balances it and on the node of its backend',
    async (t) => {
      const { vip } = await vipOf(cluster, 'app', 'app');
      const inside = await TestClient.start(lab, here.netns);
      const client = await TestClient.start(lab, outside);
      await inside.get([`http://${vip}`], 4);
      await client.get([`http://${manager.host.address}:${PUBLISHED}`], 40);
      const flows = await manager.list('flows', '--network', 'app');
      const wayOf = (way: string) => flows.filter((flow) => flow.way === way);
      t.equal(wayOf('vip').length, 4);
      for (const flow of wayOf('vip')) {
        t.match(flow, { protocol: 'tcp', vip: `${vip}:80`, service: 'app', network: 'app' });
        t.ok(flow.client?.startsWith(`${here.address}:`));
      }
      t.equal(wayOf('published').length, 40);
      t.ok(wayOf('published').every((flow) => flow.client?.startsWith(`${outside.address}:`)));
      const returned = await worker!.list(
        'flows',
        '--service',
        'app',
        '--task',
        shortName('app', there),
      );
      const back = returned.filter((flow) => flow.way === 'return');
      t.ok(back.length > 0);
      for (const flow of back) {
        t.match(flow, {
          via: `${manager.host.address}:4789`,
          backend: `${there.address}:${HTTP_PORT}`,
        });
      }
      t.same(await manager.list('flows', '--service', 'other'), []);
      t.equal((await manager.list('flows', '--limit', '3')).length, 3);
    },
  );

  await t.test('overlay traffic is counted per peer node', async (t) => {
    const peers = async () => {
      const status = (await manager.api.json('GET', '/weft/status')) as {
        readonly peers: readonly {
          readonly name: string;
          readonly address: string;
          readonly datagrams: { readonly in: number; readonly out: number };
          readonly bytes: { readonly in: number; readonly out: number };
        }[];
      };
      return status.peers;
    };
    const [before] = await peers();
    await ping(here, there);
    const [after] = await peers();
    t.match(after, { name: 'host2', address: worker!.host.address });
    t.ok((after?.datagrams.in ?? 0) - (before?.datagrams.in ?? 0) >= PINGS);
    t.ok((after?.datagrams.out ?? 0) - (before?.datagrams.out ?? 0) >= PINGS);
    t.ok((after?.bytes.out ?? 0) - (before?.bytes.out ?? 0) >= PINGS * 106);
    t.match((await manager.weft('status')).stdout, /^Peers\nNAME .*\nhost2 +172\./m);
    const scrape = ['curl', '-fsS', '--noproxy', '*', 'http://127.0.0.1:9477/metrics'];
    const { stdout } = await lab.exec(manager.host, scrape);
    const label = `node="${there.nodeId}",vtep="${worker!.host.address}"`;
    t.match(stdout, new RegExp(`^weft_peer_rx_datagrams_total{${label}} [1-9]`, 'm'));
    t.match(stdout, new RegExp(`^weft_peer_tx_bytes_total{${label}} [1-9]`, 'm'));
  });
});
