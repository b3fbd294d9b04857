import { setTimeout as sleep } from 'node:timers/promises';
import { type Test, test } from 'tap';
import { rankNodes } from '../../../src/features/addresses/node/address-offers.ts';
import { eventually } from '../../support/lab/cluster.ts';
import {
  Download,
  floatingAddresses,
  holderAmong,
  macOf,
  ownersOf,
  taskAt,
  viewOf,
} from '../../support/lab/floating-lab.ts';
import { canMakeLab } from '../../support/lab/lab.ts';
import { ECHO_PORT, HTTP_PORT, SERVER_COMMAND, TestClient } from '../../support/lab/services.ts';
import { takeCluster } from '../../support/lab/shared-cluster.ts';

const IPERF_PORT = 5201;
/** Length of an outage that outlasts a new holder's first rounds of probes. */
const OUTAGE_MS = 5_000;
/** Length of a freeze that a packet thread can tell from an idle wait. */
const FREEZE_MS = 1_500;

test('floating addresses', { skip: !canMakeLab() && 'needs root' }, async (t) => {
  const { lab, manager, agents, outside } = await takeCluster(t, { hosts: 3 });
  const workers = agents.slice(1);
  const [shared] = floatingAddresses(outside, 100);
  const [ofMail, ofMail6] = floatingAddresses(outside, 101);
  const create = (name: string, ...rest: readonly string[]) =>
    manager.weft(
      ...['service', 'create', '--detach', '--runtime', 'process', '--name', name],
      ...['--constraint', 'node.role==manager', '--network', 'front', ...rest],
    );
  const onWorkers = ['--constraint', 'node.role==worker'];
  await manager.weft('network', 'create', '--ipv6', 'front');
  await manager.weft('address', 'add', shared, ...onWorkers);
  await manager.weft('address', 'pool', 'add', 'edge6', `${ofMail6}/128`, ...onWorkers);
  const echoes = ['-p', `7:${ECHO_PORT}`, '-p', `9:${ECHO_PORT}`];
  await create('web', '-p', `443:${HTTP_PORT}`, ...echoes, ...SERVER_COMMAND);
  await create('mail', '--address', `${ofMail},edge6`, '-p', `443:${HTTP_PORT}`, ...SERVER_COMMAND);
  await create('iperf', '-p', `${IPERF_PORT}:${IPERF_PORT}`, 'iperf3', '--server');
  const client = await TestClient.start(lab, outside);

  await t.test('two services answer on port 443 at their addresses', async (t) => {
    t.match(await taskAt(client, shared, 443), /^web\./);
    t.match(await taskAt(client, ofMail, 443), /^mail\./);
    t.match(await taskAt(client, ofMail6, 443), /^mail\./);
    t.match(await taskAt(client, manager.host.address, 443), /^web\./);
    const { stdout } = await lab.exec(manager.host, ['curl', '-sS', `http://${ofMail}:443/`]);
    t.match(stdout, /"task":"mail\./);
  });

  await t.test("an address answers pings, and hides the host's own listeners", async (t) => {
    for (const address of [shared, ofMail6]) await lab.exec(outside, ['ping', '-c', '1', address]);
    const [gossip] = await client.get([`http://${shared}:7946/`], 1);
    t.match(gossip?.error ?? '', /ECONNREFUSED/);
  });

  const holder = await holderAmong(workers, shared);
  const hasOneOwner = async (t: Test, address: string, among: typeof agents): Promise<void> => {
    const [owners, mac] = await eventually(`${address} has an owner`, async () => {
      const { host } = await holderAmong(among, address);
      const found = await ownersOf(lab, outside, address);
      return found.length === 0 ? undefined : [found, await macOf(lab, host)];
    });
    t.strictSame(owners, [mac]);
  };

  await t.test('arping and ndisc6 see one owner', async (t) => {
    await Promise.all([shared, ofMail6].map((address) => hasOneOwner(t, address, workers)));
    await manager.shows(new RegExp(`${shared} .* ${holder.host.name}`), 'address', 'ls');
  });

  await t.test('connections survive the return of an address to its paused holder', async (t) => {
    const nodes = await manager.list('node', 'ls');
    const ids = nodes.map(({ ID = '' }) => ID);
    const managerId = nodes.find(({ Hostname }) => Hostname === manager.host.name)?.ID;
    const address = Array.from(
      { length: 100 },
      (_, at) => floatingAddresses(outside, 110 + at)[0],
    ).find((one) => rankNodes(one, ids)[0] === managerId)!;
    await manager.weft(
      ...['service', 'create', '--runtime', 'process', '--name', 'echo', ...onWorkers],
      ...['--address', address, '-p', `8:${ECHO_PORT}`, '-p', `81:${HTTP_PORT}`],
      ...['-p', `82:${HTTP_PORT}`, ...SERVER_COMMAND],
    );
    // Conntrack may still list this request when the address moves, so it avoids the counted port.
    await taskAt(client, address, 82);
    t.equal(await holderAmong(agents, address), manager);
    // A reset's sequence number decides whether conntrack accepts it, so one sample is too few.
    const ending = Array.from({ length: 16 }, (_, index) => `ending${index}`);
    for (const id of ['paused', ...ending]) await client.open(id, address, 8);
    await client.open('stayed', address, 81);
    // The standby's probes would move this connection.
    const mac = await macOf(lab, manager.host);
    const probe = 'tcp sport 81 tcp window 0';
    const rules = `${probe} ether saddr ${mac} counter; ${probe} drop`;
    const chain = `chain in { type filter hook input priority 0; ${rules}; }`;
    await lab.exec(outside, ['nft', `table inet probes { ${chain}; }`]);
    process.kill(manager.pid, 'SIGSTOP');
    try {
      await holderAmong(workers, address);
      t.match(await client.say('paused', 'away'), / away$/);
      for (const [index, id] of ending.entries()) {
        t.match(await client.say(id, 'bye'), / bye$/);
        await client.close(id, index < 4 ? 'fin' : 'reset');
      }
    } finally {
      process.kill(manager.pid, 'SIGCONT');
    }
    await eventually('the client sends to the manager again', async () => {
      const { stdout } = await lab.exec(outside, ['ip', 'neighbor', 'show', address]);
      return stdout.includes(mac) || undefined;
    });
    t.match(await client.say('paused', 'back'), / back$/);
    await eventually('the connections that ended elsewhere count no more', async () => {
      const flows = await manager.list('flows', '--service', 'echo');
      return flows.filter(({ state }) => state === 'established').length === 2 || undefined;
    });
    t.match(await client.say('paused', 'again'), / again$/);
    const { stdout } = await lab.exec(outside, ['nft', 'list table inet probes']);
    t.match(stdout, /packets 0 /, 'a connection that has not moved gets no probe');
    await lab.exec(outside, ['nft', 'delete table inet probes']);
    await client.close('stayed', 'reset');
  });

  const label = ({ host }: typeof manager, value: string) =>
    manager.weft('node', 'update', '--wait', '--label-add', `edge=${value}`, host.name);
  const tracks = ({ host }: typeof manager, state: string, ports: number[], count: number) =>
    eventually(`${host.name} tracks ${count} connections in ${state}`, async () => {
      const { stdout } = await lab.exec(host, ['cat', '/proc/net/nf_conntrack']);
      const entries = [...stdout.matchAll(/ (\w+) src=\S+ dst=\S+ sport=\d+ dport=(\d+) /g)];
      const found = entries.filter(([, is, port]) => is === state && ports.includes(Number(port)));
      return found.length === count || undefined;
    });

  const admitsHandshakes = ({ host }: typeof manager) =>
    eventually(`${host.name} blocks no handshake`, async () => {
      const { stdout } = await lab.exec(host, ['nft', 'list tables']);
      return !stdout.includes('weft-handshakes') || undefined;
    });

  await t.test('an earlier holder leaves unfinished handshakes to the new one', async (t) => {
    const addresses = floatingAddresses(outside, 102);
    await label(manager, 'yes');
    for (const address of addresses)
      await manager.weft('address', 'add', address, '--constraint', 'node.labels.edge==yes');
    for (const address of addresses) await taskAt(client, address, 443);
    await label(holder, 'yes');
    const chain = 'chain in { type filter hook input priority 0; tcp sport 443 drop; }';
    await lab.exec(outside, ['nft', `table inet answers { ${chain}; }`]);
    const urls = [`http://${addresses[0]}:443/`, `http://[${addresses[1]}]:443/`];
    const answers = Promise.all(urls.map((url) => lab.exec(outside, ['curl', '-sS', url])));
    const acks = 'type filter hook prerouting priority raw; tcp dport 7 tcp flags ack drop';
    await lab.exec(manager.host, ['nft', `table inet acks { chain in { ${acks}; }; }`]);
    for (const address of addresses) await client.open(address, address, 7);
    await tracks(manager, 'SYN_RECV', [443, 7], 4);
    await label(manager, 'no');
    await tracks(manager, 'SYN_RECV', [443, 7], 0);
    // The clients whose ACKs were lost send nothing of their own.
    await tracks(holder, 'ESTABLISHED', [7], 2);
    await lab.exec(manager.host, ['nft', 'delete table inet acks']);
    for (const address of addresses) t.match(await client.say(address, 'moved'), / moved$/);
    await lab.exec(outside, ['nft', 'delete table inet answers']);
    for (const { stdout } of await answers) t.match(stdout, /"task":"web\./);
  });

  /** Halts the manager as the holder, and lets a SYN of each family queue there. */
  const queueSyns = async (t: Test, halt: () => unknown = () => manager.kill()) => {
    const addresses = floatingAddresses(outside, 102);
    await label(manager, 'yes');
    await label(holder, 'no');
    for (const address of addresses) await holderAmong([manager], address);
    await label(holder, 'yes');
    for (const address of addresses) await taskAt(client, address, 443);
    const mac = await macOf(lab, manager.host);
    const answers = `type filter hook input priority 0; tcp sport 443 tcp flags syn ether saddr ${mac} counter`;
    await lab.exec(outside, ['nft', `table inet queued { chain in { ${answers}; }; }`]);
    t.teardown(() => lab.exec(outside, ['nft', 'delete table inet queued']));
    // The SYNs reach the manager, however soon the standby announces itself.
    lab.ip(
      addresses.map((one) => `neighbor replace ${one} lladdr ${mac} dev eth0`),
      outside,
    );
    await halt();
    const urls = [`http://${addresses[0]}:443/`, `http://[${addresses[1]}]:443/`];
    const replies = Promise.all(urls.map((url) => lab.exec(outside, ['curl', '-sS', url])));
    await tracks(manager, 'SYN_SENT', [443], 2);
    for (const address of addresses) await holderAmong([holder], address);
    const unpinning = addresses.map((one) => `neighbor delete ${one} dev eth0`);
    const synAcks = async () => (await lab.exec(outside, ['nft', 'list table inet queued'])).stdout;
    return { urls, replies, synAcks, unpin: () => lab.ip(unpinning, outside) };
  };

  await t.test('a restarted holder answers none of the SYNs that have queued', async (t) => {
    const { replies, synAcks, unpin } = await queueSyns(t);
    // The service's only task is on the manager, so the new holder gets no answer either.
    unpin();
    await manager.start();
    for (const { stdout } of await replies) t.match(stdout, /"task":"web\./);
    await admitsHandshakes(manager);
    t.match(await synAcks(), /packets 0 /, 'only the new holder answers');
  });

  await t.test('a holder that wakes answers none of the SYNs that have queued', async (t) => {
    const { replies, synAcks, unpin } = await queueSyns(t, () =>
      process.kill(manager.pid, 'SIGSTOP'),
    );
    unpin();
    await sleep(FREEZE_MS);
    process.kill(manager.pid, 'SIGCONT');
    for (const { stdout } of await replies) t.match(stdout, /"task":"web\./);
    // The packet threads pass the new holder's traffic before the agent knows of the move.
    await tracks(manager, 'SYN_SENT', [443], 0);
    t.match(await synAcks(), /packets 0 /, 'only the new holder answers');
  });

  await t.test('a restarted holder answers no further SYN until it knows the holder', async (t) => {
    const { urls, replies, synAcks, unpin } = await queueSyns(t);
    const deaf = 'type filter hook input priority 0; th dport 7946 drop; th sport 7946 drop';
    await lab.exec(manager.host, ['nft', `table inet deaf { chain in { ${deaf}; }; }`]);
    await manager.start();
    const impatient = (url: string) => lab.exec(outside, ['curl', '--connect-timeout', '0.5', url]);
    await Promise.all(urls.map((url) => t.rejects(impatient(url), { code: 28 })));
    t.match(await synAcks(), /packets 0 /);
    await lab.exec(manager.host, ['nft', 'delete table inet deaf']);
    await admitsHandshakes(manager);
    for (const { stdout } of await replies) t.match(stdout, /"task":"web\./);
    unpin();
  });

  await t.test('idle connections follow an address through a restart of all agents', async (t) => {
    const addresses = floatingAddresses(outside, 102);
    const backend = workers.find((agent) => agent !== holder)!;
    await manager.weft(
      ...['service', 'create', '--runtime', 'process', '--name', 'late', '--network', 'front'],
      ...['--constraint', `node.hostname==${backend.host.name}`, '-p', `10:${ECHO_PORT}`],
      ...SERVER_COMMAND,
    );
    await label(manager, 'no');
    for (const address of addresses) await holderAmong([holder], address);
    await label(manager, 'yes');
    for (const address of addresses) {
      await client.open(`late ${address}`, address, 10);
      await client.say(`late ${address}`, 'before');
    }
    await Promise.all(agents.map((agent) => agent.kill()));
    // The manager never sees the former holder's claim, and the task's node cannot answer yet.
    await manager.start();
    for (const address of addresses) await holderAmong([manager], address);
    await sleep(OUTAGE_MS);
    await backend.start();
    // Only the new holder's probes make these clients send.
    await tracks(manager, 'ESTABLISHED', [10], 2);
    for (const address of addresses)
      t.match(await client.say(`late ${address}`, 'after'), / after$/);
    await holder.start();
  });

  await t.test(
    'a holder without a successor forgets the clients that stayed with it',
    async (t) => {
      const [address] = floatingAddresses(outside, 102);
      const mac = await macOf(lab, manager.host);
      lab.ip([`neighbor replace ${address} lladdr ${mac} dev eth0`], outside);
      await label(holder, 'no');
      await label(manager, 'no');
      await tracks(manager, 'ESTABLISHED', [10], 0);
      t.match(await client.say(`late ${address}`, 'vacant'), / vacant$/);
      await tracks(manager, 'ESTABLISHED', [10], 1);
      lab.ip([`neighbor delete ${address} dev eth0`], outside);
      await label(holder, 'yes');
      await tracks(manager, 'ESTABLISHED', [10], 0);
      t.match(await client.say(`late ${address}`, 'moved'), / moved$/);
    },
  );

  await t.test('an address leaves a holder that cannot serve its second link', async (t) => {
    const [named, routed] = ['198.51.100.9', 'fd60::100'];
    // The client's host is the switch. The nodes have no address on that link.
    lab.ip(['link add dmz up type bridge', 'address add 198.51.100.1/24 dev dmz'], outside);
    for (const { host } of agents) {
      lab.ip([`link add eth1 up type veth peer name ${host.name} netns ${outside.netns}`], host);
      lab.ip([`link set ${host.name} master dmz up`], outside);
      lab.ip(['route add 198.51.100.1 dev eth1', 'route add fd60::/64 dev eth1'], host);
    }
    await manager.weft('address', 'add', named, '--interface', 'eth1');
    await manager.weft('address', 'add', routed);
    t.equal((await viewOf(await holderAmong(agents, routed), routed))?.device, 'eth1');
    const first = await holderAmong(agents, named);
    const others = agents.filter((agent) => agent !== first);
    t.match(await taskAt(client, named, 443), /^web\./);

    lab.ip([`link set ${first.host.name} nomaster`], outside);
    const second = await holderAmong(others, named);
    t.match(await taskAt(client, named, 443), /^web\./);
    await first.shows(/eth1 has carrier, but does not reach/, 'status');

    await lab.exec(second.host, ['sysctl', '-w', 'net.ipv4.conf.eth1.forwarding=0']);
    await holderAmong(
      others.filter((agent) => agent !== second),
      named,
    );
    t.match(await taskAt(client, named, 443), /^web\./);
  });

  await t.test('connections survive the failure of the holder', async (t) => {
    await manager.shows(/Running/, 'service', 'ps', 'iperf');
    const download = new Download(lab, outside, shared, IPERF_PORT);
    await client.open('idle', shared, 7);
    await download.flows();
    lab.setLink(holder.host, false);
    await holder.kill();
    await download.flows();
    t.match((await client.say('idle', 'still here')) ?? '', /^web\..* still here$/);
    lab.setLink(holder.host, true);
    const survivors = workers.filter((agent) => agent !== holder);
    await Promise.all([shared, ofMail6].map((address) => hasOneOwner(t, address, survivors)));
    t.match(await taskAt(client, ofMail6, 443), /^mail\./);
  });

  await t.test('idle connections follow the addresses of a removed node', async (t) => {
    const addresses = floatingAddresses(outside, 103);
    const removed = workers.find((agent) => agent !== holder)!;
    const allow = ({ host }: typeof manager) =>
      manager.weft('node', 'update', '--wait', '--label-add', 'last=yes', host.name);
    await manager.weft('node', 'rm', '--force', holder.host.name);
    await allow(removed);
    for (const address of addresses)
      await manager.weft('address', 'add', address, '--constraint', 'node.labels.last==yes');
    for (const address of addresses) {
      await taskAt(client, address, 443);
      await client.open(address, address, 9);
    }
    await allow(manager);
    // A node that hears of its removal hands its addresses over while it is still known.
    const deaf = 'type filter hook input priority 0; tcp sport 2377 drop';
    await lab.exec(removed.host, ['nft', `table inet deaf { chain in { ${deaf}; }; }`]);
    await manager.weft('node', 'rm', '--force', removed.host.name);
    // Only the new holder's probes make these clients send.
    await tracks(manager, 'ESTABLISHED', [9], 2);
    for (const address of addresses) t.match(await client.say(address, 'moved'), / moved$/);
  });
});
