import { type Test, test } from 'tap';
import { parseIpv4 } from '../../../src/core/net/address.ts';
import { parseIp, parseIpv6 } from '../../../src/core/net/ip.ts';
import { netnsPath } from '../../../src/io/linux/netns.ts';
import {
  clearContainer,
  redirectNames,
  setUpContainer,
  setUpUdpReplies,
} from '../../../src/io/nftables/container-rules.ts';
import { runCommand } from '../../../src/io/process.ts';
import { canMakeLab, Lab } from '../../support/lab/lab.ts';
import { Lines } from '../../support/lab/lines.ts';

const options = { skip: !canMakeLab() && 'needs root' };

const ADDRESSES = {
  address: parseIpv4('10.0.1.5'),
  gateway: parseIpv4('10.0.1.1'),
  address6: parseIpv6('fd00:1::5'),
  gateway6: parseIpv6('fd00:1::1'),
};

function newLab(t: Test): Lab {
  const lab = new Lab();
  t.teardown(() => lab.close());
  return lab;
}

/** Does the same as {@link containerOf} in a user namespace, as with Docker's `userns-remap`. */
async function remappedContainerOf(t: Test) {
  const lab = newLab(t);
  const host = lab.addHost('box');
  const holder = lab.spawn(host, ['unshare', '-Un', 'sh', '-c', 'echo $$; exec sleep 600']);
  const pid = await new Lines(holder).next();
  lab.ip([`link set eth0 netns ${pid}`], host);
  await runCommand(['ip', 'netns', 'delete', host.netns]);
  await runCommand(['ip', 'netns', 'attach', host.netns, `${pid}`]);
  const addresses = [`${host.address}/24`, `${host.address6}/64 nodad`];
  lab.ip(['link set eth0 up', ...addresses.map((one) => `address add dev eth0 ${one}`)], host);
  return containerOf(t, lab, host);
}

/** Creates a namespace with the interface `eth1`, as the engine leaves a container's namespace. */
function containerOf(t: Test, lab = newLab(t), host = lab.addHost('box')) {
  lab.ip(
    [
      'link add eth1 type veth peer name other',
      'link set other up',
      'link set eth1 up',
      'address add 10.0.1.5/24 dev eth1',
      'address add fd00:1::5/64 dev eth1 nodad',
    ],
    host,
  );
  const run = async (script: string) => (await lab.exec(host, ['sh', '-ec', script])).stdout;
  return { lab, host, path: netnsPath(host.netns), run };
}

test(
  'a container on a bridge answers the clients of its published ports through the overlay',
  options,
  async (t) => {
    const { path, run } = containerOf(t);
    await run(`ip link add bridged up type veth peer name far9; ip link set far9 up
    ip addr add 172.17.0.2/16 dev bridged; ip route replace default via 172.17.0.1`);
    await setUpContainer(path, {
      name: 'eth1',
      hasManyQueues: false,
      isOnBridge: true,
      ...ADDRESSES,
    });
    t.match(await run('ip route get 172.17.0.3 from 10.0.1.5'), 'via 10.0.1.1 dev eth1');
    t.match(
      await run('ip route get 172.17.0.3'),
      'dev bridged',
      'its own connections use the bridge',
    );
    await clearContainer(path, ADDRESSES);
    t.notMatch(await run('ip rule'), '10.0.1.5');
  },
);

test('a container replies through the gateway of its source address', options, async (t) => {
  const { path, run } = containerOf(t);
  const rules = () => run('(ip rule; ip -6 rule) | grep -v "from all" || :');
  await run('ip rule add from 10.0.1.6 lookup 7 priority 7');
  await run('echo 1 >/proc/sys/net/ipv4/conf/eth1/rp_filter');
  const link = { name: 'eth1', hasManyQueues: true, ...ADDRESSES };
  await run('tc qdisc replace dev eth1 root pfifo');
  await run('ip rule add from 10.0.1.5 lookup 8 priority 8'); // The first call deletes this rule.
  await setUpContainer(path, link);
  await run('ip rule add from 10.0.1.5 lookup 9 priority 9'); // A repeated call deletes no rule.
  await setUpContainer(path, link);
  t.same((await rules()).trim().split('\n'), [
    '7:\tfrom 10.0.1.6 lookup 7',
    '9:\tfrom 10.0.1.5 lookup 9',
    '4789:\tfrom 10.0.1.5 lookup main suppress_prefixlength 0',
    '4790:\tfrom 10.0.1.5 lookup 4790',
    '4789:\tfrom fd00:1::5 lookup main suppress_prefixlength 0',
    '4790:\tfrom fd00:1::5 lookup 4790',
  ]);
  t.match(await run('ip route get 192.0.2.1 from 10.0.1.5'), 'via 10.0.1.1 dev eth1 table 4790');
  t.match(
    await run('ip route get 2001:db8::1 from fd00:1::5'),
    'via fd00:1::1 dev eth1 table 4790',
  );
  const settings = 'cd /proc/sys/net; cat ipv4/conf/eth1/rp_filter ipv6/conf/eth1/accept_ra';
  t.equal(await run(settings), '0\n0\n');
  t.equal(await run('cat /proc/sys/net/ipv[46]/neigh/eth1/ucast_solicit'), '10\n10\n');
  t.match(await run('tc qdisc show dev eth1'), 'noqueue');

  await clearContainer(path, ADDRESSES);
  t.equal(await rules(), '7:\tfrom 10.0.1.6 lookup 7\n', 'rules of other addresses stay');
  await t.rejects(
    setUpContainer(path, { ...link, name: 'eth9' }),
    /eth9: the interface is missing/,
  );
});

test('an unbound UDP socket replies through the network of the request', options, async (t) => {
  await t.test('as root', (t) => checkUdpReplies(t, containerOf(t)));
  await t.test('in a user namespace', async (t) =>
    checkUdpReplies(t, await remappedContainerOf(t)),
  );
});

async function checkUdpReplies(t: Test, container: ReturnType<typeof containerOf>): Promise<void> {
  const { lab, host, path, run } = container;
  const router = lab.addHost('router');
  const defaults = [router.address, router.address6].map((via) => `route add default via ${via}`);
  lab.ip([`link set other netns ${router.netns}`, ...defaults], host);
  const gateways = ['10.0.1.1/24', 'fd00:1::1/64 nodad', '192.0.2.1/32', '2001:db8::1/128 nodad'];
  lab.ip(['link set other up', ...gateways.map((one) => `address add dev other ${one}`)], router);
  const link = { name: 'eth1', hasManyQueues: false, ...ADDRESSES };
  const network = { subnet: '10.0.1.0/24', subnet6: 'fd00:1::/64' };
  await setUpContainer(path, link);
  await setUpUdpReplies(path, link, network);
  const onlyOverlay = 'type filter hook prerouting priority 0; iifname eth0 udp sport 7 drop;';
  await lab.exec(router, ['nft', `table inet test { chain in { ${onlyOverlay} }; }`]);
  const echo = `const socket = dgram.createSocket('udp6').bind(7, () => console.log('ready'));
    socket.on('message', (message, { port, address }) => socket.send(message, port, address));`;
  await new Lines(lab.spawn(host, [process.execPath, '-e', echo])).until(/^ready$/);
  for (const [type, client, server] of [
    ['udp4', '192.0.2.1', '10.0.1.5'],
    ['udp6', '2001:db8::1', 'fd00:1::5'],
  ]) {
    const ask = `const socket = dgram.createSocket('${type}').bind(0, '${client}');
      socket.on('message', (message, { address, port }) => {
        console.log(address, port);
        if (message.length === 1) socket.send('22', 7, '${server}');
        else socket.close();
      });
      socket.send('1', 7, '${server}');`;
    const { stdout } = await lab.exec(router, [process.execPath, '-e', ask]);
    t.equal(stdout, `${server} 7\n`.repeat(2));
  }
  await setUpUdpReplies(path, link, network);
  t.match(await run('nft list ruleset'), /elements = \{ 192\.0\.2\.1 /, 'the clients stay known');
  await clearContainer(path, ADDRESSES);
  t.equal(await run('nft list ruleset'), '');
}

test('a DNS redirection adds routes only to resolvers that have none', options, async (t) => {
  const { path, run } = containerOf(t);
  const queries = ['192.0.2.53', '10.0.1.53', '2001:db8::53'].map(parseIp);
  await redirectNames(path, { queries, device: 'eth1', ...ADDRESSES });
  const routes = await run('ip route; ip -6 route');
  t.match(routes, '192.0.2.53 via 10.0.1.1 dev eth1');
  t.match(routes, '2001:db8::53 via fd00:1::1 dev eth1');
  t.notMatch(routes, '10.0.1.53');
  t.match(await run('nft list ruleset'), /192\.0\.2\.53.* dnat ip to 10\.0\.1\.1/);

  await redirectNames(path, {
    queries: 'container',
    upstreams: queries,
    device: 'eth1',
    ...ADDRESSES,
  });
  t.notMatch(await run('ip route; ip -6 route'), '53 via', 'the engine can reach its upstreams');
  const ruleset = await run('nft list ruleset');
  t.match(ruleset, 'iifname "eth1" ip daddr 127.0.0.0/8 drop');
  t.notMatch(ruleset, '192.0.2.53');
  t.equal(await run('cat /proc/sys/net/ipv4/conf/eth1/route_localnet'), '1\n');

  await redirectNames(path, undefined);
  t.equal(await run('nft list ruleset'), '');
});
