import { setTimeout as delay } from 'node:timers/promises';
import { BUSYBOX_IMAGE } from '../support/docker/docker-images.ts';
import type { EngineCluster } from '../support/docker/engine-hosts.ts';
import { eventually, LabAgent } from '../support/lab/cluster.ts';
import { SERVER_COMMAND, statusOf, TestClient } from '../support/lab/services.ts';

/** Flags of `weft init` for frequent renewals and rotations. */
export const INIT_FLAGS: readonly string[] = '--cert-expiry 1h --gossip-key-rotation 2m'.split(' ');

const CYCLES_PER_ROUND = 5;
/** Minimum duration of a cycle, which keeps the load low. */
const CYCLE_MS = 8_000;
const WAIT_MS = 180_000;
const STEADY_PORT = 8080;
const FIRST_PORT = 10_000;
const PORTS = 20_000;
const PROCESS = ['--runtime', 'process'];
/** Server of a task's config. As PID 1, httpd would ignore SIGTERM. */
const SERVE = ['sh', '-c', 'trap exit TERM; busybox httpd -f -h /srv & wait'];

/** Churn, crash loops and traffic, in rounds that all end with the same objects. */
export class Workload {
  readonly counts = { cycles: 0, requests: 0, failedRequests: 0 };
  readonly #cluster: EngineCluster;
  readonly #client: TestClient;
  /** Handle of the manager with the plain program, whose commands need no process. */
  readonly #manager: LabAgent;

  private constructor(cluster: EngineCluster, client: TestClient) {
    this.#cluster = cluster;
    this.#client = client;
    this.#manager = new LabAgent(cluster.lab, cluster.manager.host);
  }

  static async start(cluster: EngineCluster): Promise<Workload> {
    const { lab } = cluster;
    const outside = lab.addHost('client');
    const workload = new Workload(cluster, await TestClient.start(lab, outside));
    await workload.#createLasting();
    // The lab's end stops the client. Any earlier stop counts as a failure.
    workload.#sendSteadily(await TestClient.start(lab, outside)).catch(() => {
      workload.counts.failedRequests += 1;
    });
    return workload;
  }

  async round(): Promise<void> {
    await this.#weft('service scale --detach crash=2');
    for (let cycle = 0; cycle < CYCLES_PER_ROUND; cycle++) {
      await Promise.all([this.#cycle(), delay(CYCLE_MS)]);
    }
    await this.#weft('service scale --detach crash=0');
    for (const agent of this.#cluster.agents) {
      const isQuiet = async () =>
        (await statusOf(agent)).tasks?.every(({ name }) => name.startsWith('steady')) || undefined;
      await eventually(`${agent.host.name} has only its steady task`, isQuiet, WAIT_MS);
    }
  }

  async #createLasting(): Promise<void> {
    await this.#weft('network create --opt encrypted app');
    // The crash loops use each address of this subnet many times.
    await this.#weft('network create --subnet 10.99.0.0/28 small');
    await this.#createContent('secrets', 'key');
    const steady = `--name steady --mode global --network app --publish ${STEADY_PORT}:80`;
    await this.#weft(`service create ${steady}`, ...PROCESS, ...SERVER_COMMAND);
    // The helper threads exit during the delay, so each restart starts them again.
    const crash = '--name crash --replicas 0 --network small --secret key --restart-delay 10s';
    const lookUp = ['sh', '-c', 'getent hosts tasks.crash; exit 1'];
    await this.#weft(`service create --detach ${crash}`, ...PROCESS, ...lookUp);
  }

  /** Creates, updates and removes a service with a new name, network, config and port. */
  async #cycle(): Promise<void> {
    const index = this.counts.cycles++;
    const name = `churn${index}`;
    const port = FIRST_PORT + (index % PORTS);
    const { host, engine } = this.#cluster.hosts[index % 2]!;
    // A node asks no registry for an image ID.
    const image = await engine.get<{ Id: string }>(`/images/${BUSYBOX_IMAGE}/json`);
    const flags = `--name ${name} --network ${name} --network app --config source=${name},target=/srv/index.html --publish ${port}:80`;
    const task = index % 3 === 0 ? [image.Id, ...SERVE] : [...PROCESS, ...SERVE];
    await this.#weft(`network create ${name}`);
    await this.#createContent('configs', name);
    const update = '--update-monitor 1s --update-failure-action continue';
    await this.#weft(
      `service create ${flags} ${update} --constraint node.hostname==${host.name}`,
      ...task,
    );
    await this.#request(port, 4);
    await this.#weft(`service update --env-add VERSION=2 ${name}`);
    await this.#request(port, 4);
    await this.#weft(`service rm ${name}`);
    await this.#manager.api.json('DELETE', `/configs/${name}`);
    const remove = () => this.#weft(`network rm ${name}`).catch(() => undefined);
    await eventually(`no task uses the network ${name}`, remove, WAIT_MS);
  }

  /** Keeps the packet threads from ever being idle, and fills the flow history in the first hour. */
  async #sendSteadily(client: TestClient): Promise<never> {
    for (;;) await Promise.all([this.#request(STEADY_PORT, 10, client), delay(1_000)]);
  }

  async #request(port: number, count: number, client = this.#client): Promise<void> {
    const urls = this.#cluster.agents.map(({ host }) => `http://${host.address}:${port}/`);
    const replies = await client.get(urls, count, WAIT_MS);
    this.counts.requests += count;
    this.counts.failedRequests += replies.filter(({ ok }) => !ok).length;
  }

  async #createContent(kind: 'secrets' | 'configs', Name: string): Promise<void> {
    await this.#manager.api.json('POST', `/${kind}/create`, { body: { Name, Data: btoa('{}') } });
  }

  #weft(line: string, ...more: readonly string[]): Promise<unknown> {
    return this.#manager.weft(...line.split(' '), ...more);
  }
}
