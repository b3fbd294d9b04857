// Tests the forward guard with real packets: an outer client, a host, and a private server.

import { readFileSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { type Test, test } from 'tap';
import { SILENT_LOG } from '../../../src/core/capabilities.ts';
import { type ForwardGuard, IpForwarding } from '../../../src/node/host-network/ip-forwarding.ts';
import { canMakeLab, Lab } from '../../support/lab/lab.ts';
import { commandsIn } from '../../support/lab/netns-commands.ts';
import { enterNetns } from '../../support/lab/own-netns.ts';

const skip = !canMakeLab() && 'needs root';
const OPEN = [true, true];
const CLOSED = [false, false];

async function newHost(t: Test) {
  const lab = new Lab();
  t.teardown(() => lab.close());
  const [host, outer, inner] = ['host', 'outer', 'inner'].map((name) => lab.addHost(name).netns);
  const sh = async (script: string, netns = host!) =>
    (await lab.exec(netns, ['sh', '-ec', script])).stdout;
  await sh('sysctl -qw net.ipv4.ip_forward=0 net.ipv6.conf.default.accept_dad=0');
  for (const [n, peer] of [
    [1, outer],
    [2, inner],
  ] as const) {
    await sh(`ip link add lan${n} type veth peer name lan netns ${peer}; ip link set lan${n} up
      ip addr add 192.168.${n}.1/24 dev lan${n}; ip addr add fd0${n}::1/64 dev lan${n}`);
    await sh(
      `ip link set lan up; ip addr add 192.168.${n}.2/24 dev lan; ip addr add fd0${n}::2/64 dev lan nodad
      ip route add 192.168.0.0/16 via 192.168.${n}.1; ip route add fd00::/12 via fd0${n}::1`,
      peer,
    );
  }
  enterNetns(t, host!);
  const recordFile = join(lab.folder, 'forwarding.json');
  const files = { recordFile, rulesetFile: join(lab.folder, 'guard.nft') };
  const agent = (guard: ForwardGuard = 'auto', underlayDevice?: string) =>
    new IpForwarding(
      { log: SILENT_LOG, run: commandsIn(host!) },
      { device: 'weft0', hasIpv6: true, guard, underlayDevice, ...files },
    );
  /** Pings in both families. A wait for silence is short, and a wait for an answer is long. */
  const expect = async (wanted: readonly boolean[], what: string, n = 2, from = outer) => {
    const answers = [`192.168.${n}.2`, `fd0${n}::2`].map((to, index) =>
      sh(`ping -c 1 ${wanted[index] ? '-i 0.2 -w 20' : '-W 0.3'} ${to}`, from).then(
        () => true,
        () => false,
      ),
    );
    t.same(await Promise.all(answers), wanted, what);
  };
  return { sh, agent, expect, recordFile, inner };
}

test('a host that was no router does not become one', { skip }, async (t) => {
  const { sh, agent, expect, recordFile } = await newHost(t);
  const settings =
    "sysctl -a -r 'forward|accept_ra$|accept_redirects' 2>/dev/null; nft list ruleset";
  const before = await sh(settings);
  await agent('off').enable();
  await expect(OPEN, 'the setting makes a router');
  const restarted = agent();
  await restarted.enable();
  t.equal(await sh('sysctl -n net.ipv6.conf.lan1.accept_ra'), '2\n');
  await expect(CLOSED, 'a later agent knows that weft has enabled forwarding');
  await sh('nft flush ruleset');
  t.same(await restarted.guardDifferences(), ['table inet weft-guard is missing']);
  await restarted.enable();
  await sh(`nft 'add table inet raw; add chain inet raw c { type filter hook prerouting priority raw; }
    add rule inet raw c notrack'`);
  await expect(CLOSED, 'untracked packets');
  await sh('nft delete table inet raw');
  await agent().release();
  t.equal(await sh(settings), before, 'a cleanup restores the settings');
  t.throws(() => rmSync(recordFile), { code: 'ENOENT' });
  await agent().enable();
  await agent().release({ hasEngine: true });
  t.equal(await sh('sysctl -n net.ipv4.ip_forward'), '1\n', 'an engine without rules keeps IPv4');
});

test('the guard passes what an engine translates, and outlives weft', { skip }, async (t) => {
  const { sh, agent, expect, inner } = await newHost(t);
  await agent().enable();
  await sh(`nft 'add table inet engine
    add chain inet engine out { type nat hook postrouting priority srcnat; }
    add rule inet engine out iifname lan2 masquerade
    add chain inet engine in { type nat hook prerouting priority dstnat; }
    add rule inet engine in ip daddr 192.168.3.2 dnat ip to 192.168.2.2
    add rule inet engine in ip6 daddr fd03::2 dnat ip6 to fd02::2'`);
  for (const step of ['release', 'enable'] as const) {
    await agent()[step]();
    await expect(OPEN, `outbound traffic after ${step}`, 1, inner);
    await expect(OPEN, `a published address after ${step}`, 3);
    await expect(CLOSED, `an unpublished address after ${step}`);
  }
});

test('a router stays a router, per family', { skip }, async (t) => {
  const { sh, agent, expect, recordFile } = await newHost(t);
  await sh('sysctl -qw net.ipv4.ip_forward=1');
  await agent().enable();
  await expect([true, false], 'only IPv4 was on');
  writeFileSync(recordFile, readFileSync(recordFile, 'utf8').replace('"bootId": "', '$&earlier'));
  await sh('nft flush ruleset; sysctl -qw net.ipv4.ip_forward=0 net.ipv6.conf.all.forwarding=0');
  await agent().enable();
  await expect([true, false], 'weft starts first after a reboot');
  await agent('on').enable();
  await expect(CLOSED, 'the setting guards a router too');
  await agent().release();
  await expect([true, false], 'after a cleanup');
});

test('an underlay that is no VPN stays guarded, under any name', { skip }, async (t) => {
  const { sh, agent, expect } = await newHost(t);
  // Both subnets now lie behind one interface, as the peers of a VPN do. A redirect would bypass
  // the host.
  await sh(`ip link add lan type bridge; ip link set lan up
    for n in 1 2; do
      ip addr flush dev lan$n; ip link set lan$n master lan
      ip addr add 192.168.$n.1/24 dev lan; ip addr add fd0$n::1/64 dev lan
    done
    nft 'add table inet c; add chain inet c c { type filter hook output priority 0; }
      add rule inet c c icmp type redirect drop; add rule inet c c icmpv6 type nd-redirect drop'`);
  await agent('off', 'lan').enable();
  await expect(OPEN, 'without the guard, the host routes within the interface');
  for (const name of ['lan', 'l"an', '*']) {
    await agent('on', name).enable();
    await expect(CLOSED, `the underlay ${name}`);
  }
});
