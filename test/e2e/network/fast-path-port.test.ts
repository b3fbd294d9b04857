// Blocks the fast path port of two agents with nftables while a TCP connection runs between them.
import { test } from 'tap';
import { eventually, LabAgent } from '../../support/lab/cluster.ts';
import { canMakeLab, Lab } from '../../support/lab/lab.ts';
import { ECHO_PORT, runningTasks, SERVER_COMMAND, TestClient } from '../../support/lab/services.ts';
import { seededBytes } from '../../support/seed.ts';

const randomBytes = seededBytes();

/** Default fast path port: the data path port plus 1. */
const PORT = 4790;
const LINE_BYTES = 8_000;

/** Match of the tunnel packets that carry TCP over IPv4. */
const INNER_TCP = '@th,312,8 6';
/** Faults of a network card, as rules for those packets, and the features that avoid them. */
const FAULTY_CARDS = [
  // Changes the urgent pointer, so that the packets arrive with a wrong checksum.
  ['checksum', '@th,544,16 set 1', 'tx-checksumming'],
  // Loses the large segments.
  ['segmentation', 'udp length > 1000 drop', 'tx-udp_tnl-segmentation'],
] as const;

interface Status {
  readonly paths: readonly { readonly fastPath: { state: string; blockedAt?: string } }[];
}

async function statusOf({ api }: LabAgent): Promise<Status> {
  return (await api.json('GET', '/weft/status')) as Status;
}

/** Drops the packets to the fast path port that match `only`, in one hook of a host's firewall. */
async function block(
  lab: Lab,
  { host }: LabAgent,
  hook: 'input' | 'output',
  only = '',
): Promise<void> {
  const chain = `chain fence { type filter hook ${hook} priority 0; udp dport ${PORT} ${only} drop; }`;
  await lab.exec(host, ['nft', `table inet fence { ${chain}; }`]);
}

async function unblock(lab: Lab, { host }: LabAgent): Promise<void> {
  await lab.exec(host, ['nft', 'delete table inet fence']);
}

/** TCP connection to an echo server. Every exchange checks that random bytes return unchanged. */
class Conversation {
  readonly #client: TestClient;
  readonly #sender: LabAgent;

  constructor(client: TestClient, sender: LabAgent) {
    this.#client = client;
    this.#sender = sender;
  }

  /** Sends data until the sender reports the expected state of the peer's port. */
  async until(state: string, blockedAt?: string): Promise<void> {
    await eventually(`the port is ${state}`, async () => {
      await this.#exchange();
      const { fastPath } = (await statusOf(this.#sender)).paths[0] ?? {};
      return (fastPath?.state === state && fastPath.blockedAt === blockedAt) || undefined;
    });
  }

  /** Sends a series of lines, and checks whether the sender's BPF program sent them to the port. */
  async takesFastPath(countPackets: () => Promise<number>): Promise<boolean> {
    const lines = 50;
    const before = await countPackets();
    for (let line = 0; line < lines; line += 1) await this.#exchange();
    return (await countPackets()) - before >= lines;
  }

  async #exchange(): Promise<void> {
    const text = randomBytes(LINE_BYTES / 2).toString('hex');
    const reply = await this.#client.say('stream', text);
    if (reply?.split(' ')[1] !== text) throw new Error('The connection lost or changed data');
  }
}

/**
 * Counts the packets that a host sends to the fast path port, in front of the peer's firewall and
 * BPF programs. Returns a function that reads the count.
 */
async function countAtSwitch(lab: Lab, { host }: LabAgent): Promise<() => Promise<number>> {
  const netns = `${lab.prefix}sw`;
  const rule = `ip saddr ${host.address} udp dport ${PORT} counter`;
  const chain = `chain seen { type filter hook ingress device p${lab.hosts.indexOf(host) + 1} priority 0; ${rule}; }`;
  await lab.exec(netns, ['nft', `table netdev seen { ${chain}; }`]);
  return async () => {
    const { stdout } = await lab.exec(netns, ['nft', 'list table netdev seen']);
    return Number(/packets (\d+)/.exec(stdout)?.[1]);
  };
}

test('a TCP connection survives while the fast path port is blocked and opened again', {
  skip: !canMakeLab() && 'needs root',
  timeout: 240_000,
}, async (t) => {
  const lab = new Lab();
  t.teardown(() => lab.close());
  const [sender, receiver] = ['host1', 'host2'].map((name) => new LabAgent(lab, lab.addHost(name)));
  if (sender === undefined || receiver === undefined) throw new Error('The lab has no hosts');
  await block(lab, receiver, 'input');
  await Promise.all([sender.start(), receiver.start()]);
  await sender.weft('init');
  const token = (await sender.weft('join-token', '-q', 'worker')).stdout.trim();
  await receiver.weft('join', '--token', token, `${sender.host.address}:2377`);
  await sender.weft('network', 'create', 'app');
  await sender.weft(
    ...['service', 'create', '--detach', '--name', 'echo', '--runtime', 'process'],
    ...['--network', 'app', '--mode', 'global', ...SERVER_COMMAND],
  );
  const tasks = await runningTasks({ lab, agents: [sender, receiver], manager: sender }, 'echo', 2);
  const [from, to] = [sender, receiver].map((agent) => tasks.find((task) => task.agent === agent));
  if (from === undefined || to === undefined) throw new Error('A host has no task');
  const client = await TestClient.start(lab, from.netns);
  await eventually('the server listens', () =>
    client.open('stream', to.address, ECHO_PORT).catch(() => undefined),
  );
  const stream = new Conversation(client, sender);
  const count = await countAtSwitch(lab, sender);
  const takesFastPath = () => stream.takesFastPath(count);
  const reopen = async (agent: LabAgent): Promise<void> => {
    await unblock(lab, agent);
    await stream.until('open');
    await eventually('the fast path is in use', async () => (await takesFastPath()) || undefined);
  };

  await stream.until('blocked', 'path');
  t.notOk(await takesFastPath(), 'a port that is blocked from the start is not used');
  const { stdout } = await sender.weft('status');
  t.match(stdout, /^host2 +\S+ +4790\/udp +open the port in the peer's firewall/m);
  await reopen(receiver);

  await block(lab, receiver, 'input');
  await stream.until('blocked', 'path');
  t.notOk(await takesFastPath(), "the sender leaves a port that the receiver's firewall blocks");
  await reopen(receiver);

  await block(lab, sender, 'output');
  await stream.until('blocked', 'output');
  t.notOk(await takesFastPath(), 'the sender leaves a port that its own firewall blocks');
  await reopen(sender);

  // The rule acts like one of two equal paths, between which a router chooses by the source port.
  await block(lab, receiver, 'input', 'udp sport & 1 == 1');
  await stream.until('blocked', 'some-paths');
  t.notOk(await takesFastPath(), 'the sender leaves a port that only some source ports reach');
  t.match((await sender.weft('status')).stdout, /4790\/udp +check .* each equal path/);
  await sender.shows(/4790\/udp are lost from host1 to host2 for some source ports/, 'doctor');
  await unblock(lab, receiver);
  await stream.until('open');

  // Without offloads, the sender's kernel finishes the packets, so the switch sees a wire's bytes.
  await lab.exec(sender.host, ['ethtool', '-K', 'eth0', 'tx', 'off']);
  for (const [offload, fault, feature] of FAULTY_CARDS) {
    const rule = `ip saddr ${sender.host.address} udp dport ${PORT} ${INNER_TCP} ${fault}`;
    const chain = `chain card { type filter hook forward priority 0; ${rule}; }`;
    await lab.exec(`${lab.prefix}sw`, ['nft', `table bridge card { ${chain}; }`]);
    await stream.until('blocked', 'program');
    t.notOk(await takesFastPath(), `the sender leaves a port behind a faulty ${offload} offload`);
    t.match((await sender.weft('status')).stdout, `${offload} offload of this host's network card`);
    await sender.shows(new RegExp(`ethtool -K eth0 ${feature} off`), 'doctor');
    await lab.exec(`${lab.prefix}sw`, ['nft', 'delete table bridge card']);
    await stream.until('open');
  }

  t.equal(sender.log.match(/fast path port is blocked/g)?.length, 6, 'each block is logged once');
  t.notMatch(receiver.log, /fast path port is blocked/, 'the other direction stayed open');
});
