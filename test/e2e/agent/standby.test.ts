// Tests the replacement of an agent's container. A mount namespace, a cgroup namespace and cgroups
// stand in for the container. test/packages/daemon-set.test.ts uses the real image.
import { once } from 'node:events';
import { existsSync, readFileSync, readlinkSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { type Test, test } from 'tap';
import { eventually, LabAgent, WEFT } from '../../support/lab/cluster.ts';
import { IsolatedHost, processesOf, removeGroups } from '../../support/lab/isolated-host.ts';
import { canMakeLab, Lab } from '../../support/lab/lab.ts';
import { ECHO_PORT, SERVER_COMMAND, TestClient, UDP_PORT } from '../../support/lab/services.ts';

/** Agent in a stand-in for a container with the host's network and PID namespaces. */
class ContainedAgent {
  log = '';
  readonly exited: Promise<unknown[]>;
  readonly #host: IsolatedHost;
  readonly #groups: readonly string[];
  readonly #readyFile: string;

  constructor(host: IsolatedHost, name: string) {
    this.#host = host;
    this.#groups = host.makeGroups(name);
    this.#readyFile = `/run/${name}.ready`;
    const command = [
      ...['unshare', '--mount', '--propagation=unchanged', '--cgroup'],
      ...['env', 'WEFT_IN_CONTAINER=1', process.execPath, WEFT, 'agent', '--standby'],
      ...[`--ready-file=${this.#readyFile}`, '--engine-socket=none', '--config=none'],
    ];
    const child = host.spawnAgent(command, this.#groups);
    child.stderr?.on('data', (chunk) => {
      this.log += String(chunk);
    });
    this.exited = once(child, 'exit');
  }

  get isReady(): boolean {
    return existsSync(this.#host.path(this.#readyFile));
  }

  /** Waits until the agent has logged `message` the given number of times, and is ready. */
  async logged(message: string, count = 1): Promise<void> {
    const look = async () => (this.log.split(message).length > count && this.isReady) || undefined;
    await eventually(message, look, 120_000).catch((cause: unknown) => {
      throw new Error(`Expected "${message}" in: ${this.log}`, { cause });
    });
  }

  /** Acts as a runtime: signals the agent, kills the rest of the cgroups, and removes them. */
  async remove(signal: 'SIGTERM' | 'SIGKILL'): Promise<void> {
    const members = () => [...new Set(this.#groups.flatMap(processesOf))];
    const isAgent = (pid: number) => programOf(pid) === process.execPath;
    for (const pid of members().filter(isAgent)) kill(pid, signal);
    await this.exited;
    for (const pid of members()) kill(pid, 'SIGKILL');
    await removeGroups(this.#groups);
  }
}

function programOf(pid: number): string | undefined {
  try {
    return readlinkSync(`/proc/${pid}/exe`);
  } catch {
    return undefined; // A short command of the agent has exited.
  }
}

function kill(pid: number, signal: NodeJS.Signals): void {
  if (programOf(pid) !== undefined) process.kill(pid, signal);
}

/** Starts a one-node cluster with an echo service. Returns a check that the service is unharmed. */
async function setUp(t: Test, layout: 'native' | 'unified', limits: readonly string[]) {
  const lab = new Lab();
  const host = await IsolatedHost.start(lab, lab.addHost('host'), layout);
  t.teardown(() => host.close().finally(() => lab.close()));
  const first = new ContainedAgent(host, 'first');
  await first.logged('agent ready');
  const weft = (...args: string[]) => host.exec([process.execPath, WEFT, ...args]);
  await weft('init');
  await weft(
    ...['service', 'create', '--name', 'echo', '--runtime', 'process', ...limits],
    ...['-p', `${ECHO_PORT}:${ECHO_PORT}`, '-p', `${UDP_PORT}:${UDP_PORT}/udp`, ...SERVER_COMMAND],
  );
  const client = await TestClient.start(lab, lab.addHost('client'));
  const { address } = host.host;
  await client.who(address, UDP_PORT, 1);
  await client.open('tcp', address, ECHO_PORT);
  const answer = String(await client.say('tcp', 'hello'));
  const keeper = () => readFileSync(host.path('/run/weft/keeper.pid'), 'utf8').trim();
  const firstKeeper = keeper();
  await client.beat('udp', address, UDP_PORT);
  const checkUnharmed = async (): Promise<void> => {
    const { sent, answers } = await client.endBeat('udp');
    t.ok(sent > 0);
    t.equal(answers, sent, 'no datagram is lost');
    t.equal(await client.say('tcp', 'hello'), answer, 'the connection stays with its task');
    t.equal(keeper(), firstKeeper, 'the keeper survives');
    const mounts = (pid: string) => readlinkSync(host.path(`/proc/${pid}/ns/mnt`));
    t.equal(mounts(firstKeeper), mounts('1'), "the keeper holds no container's mounts");
  };
  return { host, first, checkUnharmed };
}

const OPTIONS = { skip: !canMakeLab() && 'needs root', timeout: 240_000 };
const STANDING_BY = 'standing by';

test(
  'one standby takes over from a stopped container, whose cgroups are killed',
  OPTIONS,
  async (t) => {
    const { host, first, checkUnharmed } = await setUp(t, 'native', ['--limit-pids', '100']);
    const [second, third] = [new ContainedAgent(host, 'second'), new ContainedAgent(host, 'third')];
    await Promise.all([second.logged(STANDING_BY), third.logged(STANDING_BY)]);
    t.notMatch(second.log + third.log, 'agent ready', 'the running agent stays in charge');

    await first.remove('SIGTERM');
    t.notOk(first.isReady, 'a stopped agent is not ready');
    const hasStarted = ({ log }: ContainedAgent) => log.includes('agent ready');
    const next = await eventually(
      'a takeover',
      async () => [second, third].find(hasStarted),
      120_000,
    );
    const other = next === second ? third : second;
    await other.logged(STANDING_BY, 2);
    await other.remove('SIGTERM');
    t.same(await other.exited, [0, null], 'a standby exits at a signal');
    t.notOk(hasStarted(other));
    await checkUnharmed();
  },
);

test(
  'a standby takes over from a crashed container on a host with cgroup v2',
  OPTIONS,
  async (t) => {
    const { host, first, checkUnharmed } = await setUp(t, 'unified', []);
    const second = new ContainedAgent(host, 'second');
    await second.logged(STANDING_BY);
    await first.remove('SIGKILL');
    await second.logged('agent ready');
    await checkUnharmed();
  },
);

test('a standby waits for an agent without --standby', OPTIONS, async (t) => {
  const lab = new Lab();
  t.teardown(() => lab.close());
  const plain = new LabAgent(lab, lab.addHost('host'));
  await plain.start();
  const standby = new LabAgent(lab, plain.host);
  const config = join(lab.folder, 'agent.yaml');
  writeFileSync(config, 'standby: true\n');
  const started = standby.start({ config });
  const waits = async () => standby.log.includes(`"agentPid":${plain.pid}`) || undefined;
  await eventually('the agent stands by', waits, 120_000);
  await plain.stop();
  await t.resolves(started);
});
