// Configurations that real hosts have before weft arrives. Each profile prepares the host of a
// site.

import { cpSync, mkdirSync } from 'node:fs';
import { formatHostPort } from '../../../src/core/net/ip.ts';
import { DockerEngine, engineSocket } from '../../support/docker/docker-engine.ts';
import { readGuide, stepsOf } from '../../support/guide-steps.ts';
import { eventually } from '../../support/lab/cluster.ts';
import type { Lab, LabHost } from '../../support/lab/lab.ts';

/** Port of the server that each machine of a site runs, and a second port of the host's servers. */
export const OPEN_PORT = 8000;
export const OTHER_PORT = 8001;
export const PUBLISHED_PORT = 8080;
/** Command of an HTTP server that starts quickly. A port must follow. */
export const HTTP_SERVER: readonly string[] = 'busybox httpd -f -h /usr/share/doc -p'.split(' ');

const ROOT = new URL('../../../', import.meta.url).pathname;
const NODES = '172.30.0.0/24';

/** HTTP request, and its expected fate. */
export interface Connection {
  readonly from: LabHost | string;
  readonly source?: string;
  readonly to: string;
  readonly port: number;
  readonly isOpen: boolean;
}

/** Machines around the host under test. A profile may replace the fields that are not read-only. */
export interface Site {
  readonly lab: Lab;
  /** Neighbor of both nodes, which some profiles use as their router. */
  readonly neighbor: LabHost;
  manager: LabHost;
  host: LabHost;
  /** Client of the published port, and the host's address that this client uses. */
  client: { readonly from: LabHost | string; readonly to: string };
  floatingAddress: string;
  /** Connections on which weft must have no effect, by their description. */
  readonly connections: Record<string, Connection>;
  readonly agentFlags: Record<string, string>;
  /** Functions to call before the lab closes. */
  readonly cleanups: (() => Promise<unknown>)[];
}

export interface HostProfile {
  readonly name: string;
  /** False if the underlay has only IPv6. */
  readonly ipv4?: boolean;
  readonly prepare: (site: Site) => Promise<void>;
}

/** Creates two future nodes and a neighbor. The host has a private network, but does not route. */
export async function makeSite(lab: Lab): Promise<Site> {
  const [neighbor, manager, host] = [
    lab.addHost('neighbor'),
    lab.addHost('manager'),
    lab.addHost('host'),
  ];
  const isIpv6 = host.address === host.address6;
  const [subnet, bits] = isIpv6 ? ['fd50::', 64] : ['192.168.50.', 24];
  const inner = { to: `${subnet}2`, port: OPEN_PORT };
  const site: Site = {
    ...{ lab, neighbor, manager, host, agentFlags: {}, cleanups: [] },
    client: { from: neighbor, to: host.address },
    floatingAddress: isIpv6 ? 'fd30:0:0:30::100' : '172.30.0.100',
    connections: {
      'into the host': { from: neighbor, to: host.address, port: OPEN_PORT, isOpen: true },
      'out of the host': { from: host, to: neighbor.address, port: OPEN_PORT, isOpen: true },
      'to the private network': { from: host, ...inner, isOpen: true },
      'through the host': { from: neighbor, ...inner, isOpen: false },
    },
  };
  await run(site, host, 'sysctl -w net.ipv4.ip_forward=0 net.ipv6.conf.all.forwarding=0');
  const behind = addNetwork(site, 'private', subnet, bits);
  lab.ip([`route add default via ${subnet}1`], behind);
  lab.ip([`route add ${inner.to} via ${host.address}`], neighbor);
  for (const one of [neighbor, host]) lab.spawn(one, [...HTTP_SERVER, `${OPEN_PORT}`]);
  lab.spawn(host, [...HTTP_SERVER, `${OTHER_PORT}`]);
  return site;
}

/** Checks whether a request gets a response. The peer's kernel completes the handshake, even under load. */
export async function connects(
  lab: Lab,
  { from, source, to, port }: Omit<Connection, 'isOpen'>,
): Promise<boolean> {
  const curl = ['curl', '-gsI', '--noproxy', '*', '--connect-timeout', '1.5'];
  const bound = source === undefined ? [] : ['--interface', source];
  const request = lab.exec(from, [...curl, ...bound, `http://${formatHostPort(to, port)}/`]);
  return await request.then(
    () => true,
    () => false,
  );
}

async function run({ lab }: Site, where: LabHost | string, script: string): Promise<void> {
  await lab.exec(where, ['sh', '-ec', script]);
}

/**
 * Connects a further server to a new interface `name` of the host. The host gets the address 1 of
 * the subnet, and the server gets the address 2.
 *
 * @returns the server's namespace
 */
function addNetwork({ lab, host }: Site, name: string, subnet: string, bits = 24): string {
  const netns = `${lab.prefix}${name}`;
  const flags = subnet.includes(':') ? ' nodad' : '';
  const up = (device: string, number: number) => [
    `address add ${subnet}${number}/${bits} dev ${device}${flags}`,
    `link set dev ${device} up`,
  ];
  lab.ip([
    `netns add ${netns}`,
    `link add name ${name} netns ${host.netns} type veth peer name eth0 netns ${netns}`,
  ]);
  lab.ip(up(name, 1), host);
  lab.ip(['link set lo up', ...up('eth0', 2)], netns);
  lab.spawn(netns, [...HTTP_SERVER, `${OPEN_PORT}`]);
  return netns;
}

/**
 * Gives a firewall its own copy of `/etc/NAME` with weft's files, and its own `/run` and logs.
 *
 * @param files - Files of `packaging/firewall`, by their place in `/etc/NAME`.
 * @returns a function that wraps a script, so that the script runs in a private mount namespace
 */
function confine(
  { lab }: Site,
  name: string,
  files: Readonly<Record<string, string>>,
): (script: string) => string[] {
  const folder = `${lab.folder}/${name}`;
  cpSync(`/etc/${name}`, `${folder}/etc`, { recursive: true });
  for (const [place, file] of Object.entries(files))
    cpSync(`${ROOT}packaging/firewall/${file}`, `${folder}/etc/${place}`);
  mkdirSync(`${folder}/run/dbus`, { recursive: true });
  const mounts = `mount --bind ${folder}/etc /etc/${name}; mount --bind ${folder}/run /run; mount -t tmpfs weft-test /var/log`;
  return (script) => [
    'unshare',
    '--mount',
    '--propagation',
    'private',
    'sh',
    '-ec',
    `${mounts}; ${script}`,
  ];
}

/** Returns the commands that the guide lists for a firewall, adapted to the lab's nodes. */
function documentedSteps(heading: string): string {
  const sections = readGuide('firewall.md').split(/^## /m);
  const section = sections.find((text) => text.startsWith(`${heading}\n`)) ?? '';
  const commands = stepsOf(section).map(({ command }) => command);
  if (commands.length === 0) throw new Error(`Expected commands under "${heading}" in firewall.md`);
  return commands.join('\n').replaceAll('192.0.2.0/24', NODES);
}

function expectClosedPort({ connections, neighbor, host }: Site): void {
  connections['to a closed port'] = {
    from: neighbor,
    to: host.address,
    port: OTHER_PORT,
    isOpen: false,
  };
}

export const HOST_PROFILES: readonly HostProfile[] = [
  {
    name: 'cloud subnets',
    async prepare(site) {
      const { lab, neighbor, connections } = site;
      // The router also stands for the resolver, and for machines in other subnets.
      const others = ['10.0.0.2', '10.0.1.77', '10.0.3.1'];
      await run(
        site,
        neighbor,
        `for a in 10.0.2.1/24 10.0.5.1/24 ${others.join(' ')}; do ip address add $a dev eth0; done
        sysctl -w net.ipv4.ip_forward=1 net.ipv4.conf.all.send_redirects=0 net.ipv4.conf.eth0.send_redirects=0
        ip route replace 192.168.50.2 via 10.0.2.10`,
      );
      for (const [role, subnet] of [
        ['manager', '10.0.5'],
        ['host', '10.0.2'],
      ] as const) {
        const from = { ...site[role], address: `${subnet}.10` };
        site[role] = from;
        lab.ip(
          [
            'address flush dev eth0 scope global',
            `address add ${from.address}/24 dev eth0`,
            `route add default via ${subnet}.1`,
          ],
          from,
        );
        for (const to of others)
          connections[`from the ${role} to ${to}`] = { from, to, port: OPEN_PORT, isOpen: true };
      }
      site.client = { from: neighbor, to: site.host.address };
      site.floatingAddress = '10.0.2.100';
      connections['into the host'] = {
        ...site.client,
        source: '10.0.1.77',
        port: OPEN_PORT,
        isOpen: true,
      };
    },
  },
  {
    name: 'ufw',
    async prepare(site) {
      const confined = confine(site, 'ufw', { 'applications.d/weft': 'weft.ufw' });
      const own = `ufw logging off; ufw allow ${OPEN_PORT}/tcp; ufw --force enable`;
      await site.lab.exec(site.host, confined(`${own}\n${documentedSteps('ufw')}`), 180_000);
      expectClosedPort(site);
    },
  },
  {
    name: 'firewalld',
    async prepare(site) {
      const { lab, host } = site;
      const files = { 'services/weft.xml': 'weft-service.xml', 'zones/weft.xml': 'weft-zone.xml' };
      const confined = confine(site, 'firewalld', files);
      const daemons = 'dbus-daemon --system --fork --nopidfile; exec firewalld --nofork --nopid';
      lab.spawn(host, confined(daemons), { stdio: 'ignore' });
      const open = confined(`firewall-cmd --permanent --add-port=${OPEN_PORT}/tcp`);
      await eventually(
        'firewalld runs',
        () => lab.exec(host, open).catch(() => undefined),
        120_000,
      );
      await lab.exec(host, confined(documentedSteps('firewalld')), 180_000);
      expectClosedPort(site);
    },
  },
  {
    name: 'nftables that drops by default',
    async prepare(site) {
      const chain = (hook: string) =>
        `nft add chain inet filter ${hook} '{ type filter hook ${hook} priority 0; policy drop; }'`;
      const own = ['iif lo', 'meta l4proto ipv6-icmp', `tcp dport ${OPEN_PORT}`].map(
        (match) => `nft add rule inet filter input ${match} accept`,
      );
      const table = ['nft add table inet filter', chain('input'), chain('forward')];
      await run(site, site.host, [...table, ...own, documentedSteps('nftables')].join('\n'));
      expectClosedPort(site);
    },
  },
  {
    name: 'iptables that drops by default',
    async prepare(site) {
      const own = `iptables -P INPUT DROP; iptables -P FORWARD DROP
        iptables -A INPUT -i lo -j ACCEPT; iptables -A INPUT -p tcp --dport ${OPEN_PORT} -j ACCEPT`;
      await run(site, site.host, `${own}\n${documentedSteps('iptables')}`);
      expectClosedPort(site);
    },
  },
  {
    name: "Docker with an operator's rules",
    async prepare(site) {
      const { lab, host, neighbor } = site;
      const engine = await DockerEngine.start(lab, host, { images: [] });
      site.cleanups.push(() => engine.stop());
      site.agentFlags['engine-socket'] = engineSocket(lab, host);
      const source = '172.30.0.66';
      lab.ip([`address add ${source}/24 dev eth0`], neighbor);
      await run(site, host, `iptables -I DOCKER-USER -i eth0 -s ${source} -j DROP`);
      site.connections['from a banned client'] = {
        ...site.client,
        source,
        port: PUBLISHED_PORT,
        isOpen: false,
      };
    },
  },
  {
    name: 'two uplinks',
    async prepare(site) {
      const gateway = addNetwork(site, 'eth1', '192.168.80.');
      await run(
        site,
        gateway,
        'ip address add 192.168.81.7 dev lo; ip route replace 192.168.80.0/24 dev eth0 src 192.168.81.7',
      );
      await run(
        site,
        site.host,
        `ip route add default via ${site.neighbor.address}; ip route add default via 192.168.80.2 table 101
        ip rule add from 192.168.80.0/24 lookup 101 priority 100
        sysctl -w net.ipv4.conf.all.rp_filter=1 net.ipv4.conf.eth1.src_valid_mark=1`,
      );
      site.client = { from: gateway, to: '192.168.80.1' };
      site.floatingAddress = '192.168.80.100';
      site.connections['through the second uplink'] = {
        ...site.client,
        port: OPEN_PORT,
        isOpen: true,
      };
    },
  },
  {
    name: 'a full-tunnel VPN',
    async prepare(site) {
      const to = '198.51.100.7';
      site.lab.ip([`address add ${to} dev lo`], addNetwork(site, 'wg0', '192.168.60.'));
      // wg-quick adds these rules for AllowedIPs = 0.0.0.0/0.
      await run(
        site,
        site.host,
        `ip route add default via 192.168.60.2 table 51820
        ip rule add not fwmark 51820 table 51820; ip rule add table main suppress_prefixlength 0`,
      );
      site.connections['through the VPN'] = { from: site.host, to, port: OPEN_PORT, isOpen: true };
    },
  },
  {
    name: 'a /32 address',
    async prepare(site) {
      await run(
        site,
        site.host,
        `ip -4 address flush dev eth0; ip address add ${site.host.address}/32 dev eth0
        ip route add ${NODES} dev eth0; ip route add default via ${site.neighbor.address} dev eth0 onlink
        sysctl -w net.ipv4.conf.all.rp_filter=1`,
      );
    },
  },
  { name: 'IPv6 only', ipv4: false, prepare: async () => {} },
];
