// Host settings on which the fast path depends, each in a network namespace of its own.
import { writeSync } from 'node:fs';
import { test } from 'tap';
import { parseIp } from '../../../src/core/net/ip.ts';
import { closeTap, openTap, VNET_HEADER_BYTES } from '../../../src/io/linux/tap.ts';
import { hasIpsecPolicy } from '../../../src/io/routing/ipsec-policies.ts';
import { enableLoopbackForwarding } from '../../../src/node/underlay/loopback-forwarding.ts';
import { canMakeLab } from '../../support/lab/lab.ts';
import { enterNewNetns } from '../../support/lab/own-netns.ts';

const NEEDS_ROOT = { skip: !canMakeLab() && 'needs root' };

/** Router advertisement from fe80::1 with a router lifetime of 1,800 s (RFC 4861 section 4.2). */
const ADVERTISEMENT = Buffer.from(
  [
    '333300000001020000000001 86dd',
    '6000000000103aff fe800000000000000000000000000001 ff020000000000000000000000000001',
    '86003527400007080000000000000000',
  ]
    .join('')
    .replaceAll(' ', ''),
  'hex',
);

test(
  'only an IPsec policy that may match unmarked VXLAN datagrams counts',
  NEEDS_ROOT,
  async (t) => {
    const sh = await enterNewNetns(t);
    const esp = 'tmpl proto esp mode transport';
    const pair = 'src 192.0.2.0/24 dst 198.51.100.7';
    for (const [source, policy, expected] of [
      ['192.0.2.1', `${pair} dir out ${esp}`, true],
      ['192.0.2.1', `${pair} proto udp dport 4789 dir out ${esp}`, true],
      ['192.0.2.1', `${pair} dir out action block`, true],
      ['2001:db8::1', `src 2001:db8::/64 dst ::/0 dir out ${esp}`, true],
      ['192.0.2.1', `src ::/0 dst ::/0 dir out ${esp}`, false],
      ['192.0.3.1', `${pair} dir out ${esp}`, false],
      ['192.0.2.1', `${pair} proto udp dport 4788 dir out ${esp}`, false],
      ['192.0.2.1', `${pair} proto tcp dir out ${esp}`, false],
      ['192.0.2.1', `${pair} dir in ${esp}`, false],
      ['192.0.2.1', `${pair} dir out mark 7 ${esp}`, false],
      ['192.0.2.1', `${pair} dir out action allow`, false],
    ] as const) {
      await sh(`ip xfrm policy flush; ip xfrm policy add ${policy}`);
      t.equal(await hasIpsecPolicy(parseIp(source), 4789), expected, `${source}: ${policy}`);
    }
  },
);

test(
  'enabling IPv6 forwarding on lo keeps a default route from a router advertisement',
  NEEDS_ROOT,
  async (t) => {
    const sh = await enterNewNetns(t);
    const { fds } = openTap('eth0', 1);
    t.teardown(() => closeTap(fds));
    await sh('echo 0 >/proc/sys/net/ipv6/conf/eth0/disable_ipv6; ip link set eth0 up');
    writeSync(fds[0] ?? -1, Buffer.concat([Buffer.alloc(VNET_HEADER_BYTES), ADVERTISEMENT]));
    enableLoopbackForwarding(parseIp('2001:db8::1'));
    t.match(await sh('ip -6 route show default dev eth0'), 'proto ra');
    const settings = 'cd /proc/sys/net/ipv6/conf; cat lo/forwarding eth0/forwarding eth0/accept_ra';
    t.equal(await sh(settings), '1\n0\n1\n');
  },
);
