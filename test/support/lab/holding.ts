import type { LoopResult } from '../traffic/connect-loop.ts';
import { type Cluster, eventually, type LabAgent, startCluster } from './cluster.ts';
import type { Lab, LabHost } from './lab.ts';
import { Lines } from './lines.ts';
import { runningTasks, vipOf } from './services.ts';

const LOOP = new URL('../traffic/connect-loop.ts', import.meta.url).pathname;
const METRICS_URL = 'http://127.0.0.1:9477/metrics';
export const REDIS = 'redis-server --save "" --protected-mode no';

/** Two nodes with two packet threads each, a client task on the first, and a client outside. */
export class HoldingLab {
  readonly cluster: Cluster;
  readonly outside: LabHost;
  /** Network namespace of the client task. */
  task = '';

  private constructor(cluster: Cluster) {
    this.cluster = cluster;
    this.outside = cluster.lab.addHost('outside');
  }

  static async start(lab: Lab, flags: Readonly<Record<string, string>> = {}): Promise<HoldingLab> {
    const cluster = await startCluster(lab, 2, [], undefined, { 'packet-threads': '2', ...flags });
    const made = new HoldingLab(cluster);
    await cluster.manager.weft('network', 'create', '--ipv6', 'app');
    await made.create('client', '--constraint node.hostname==host1', 'exec sleep 3600');
    made.task = (await runningTasks(cluster, 'client', 1))[0]?.netns ?? '';
    return made;
  }

  /** Creates a service that runs a shell script, and waits until the service is ready. */
  async create(name: string, flags: string, script: string): Promise<void> {
    const common = `service create --runtime process --network app --name ${name} ${flags}`;
    await this.cluster.manager.weft(...common.split(' '), 'sh', '-c', script);
  }

  /** Returns a service's port at both VIPs, and its published port on each host in both families. */
  async targets(name: string, port: number, published: number): Promise<[string[], string[]]> {
    const { vip, vip6 } = await vipOf(this.cluster, name, 'app');
    const hosts = this.cluster.agents.flatMap(({ host }) => [host.address, `[${host.address6}]`]);
    return [[`${vip}:${port}`, `[${vip6}]:${port}`], hosts.map((host) => `${host}:${published}`)];
  }

  /** Opens connections from the task and from outside while `action` runs. */
  async during(
    protocol: 'redis' | 'postgres',
    [vips, published]: readonly [string[], string[]],
    action: () => Promise<unknown>,
  ): Promise<{ readonly task: LoopResult; readonly outside: LoopResult }> {
    const start = async (netns: string | LabHost, targets: readonly string[]) => {
      const child = this.cluster.lab.spawn(netns, [process.execPath, LOOP, protocol, ...targets]);
      const lines = new Lines(child);
      await lines.until(/^ready$/);
      return async (): Promise<LoopResult> => {
        child.stdin?.write('\n');
        return JSON.parse(await lines.next()) as LoopResult;
      };
    };
    const stops = await Promise.all([start(this.task, vips), start(this.outside, published)]);
    await action();
    const [task, outside] = await Promise.all([stops[0](), stops[1]()]);
    return { task, outside };
  }

  /** Returns the value of one series of an agent's metrics, or 0 without that series. */
  async metric({ host }: LabAgent, series: string): Promise<number> {
    const { stdout } = await this.cluster.lab.exec(host, ['curl', '-s', METRICS_URL]);
    const line = stdout.split('\n').find((one) => one.startsWith(`${series} `));
    return Number(line?.slice(series.length) ?? 0);
  }

  /** Waits until a series of an agent's metrics has reached `least`. */
  async metricReaches(agent: LabAgent, series: string, least: number): Promise<void> {
    const hasReached = async () => (await this.metric(agent, series)) >= least || undefined;
    await eventually(`${series} reaches ${least}`, hasReached, 60_000);
  }
}
