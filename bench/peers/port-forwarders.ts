import { writeFileSync } from 'node:fs';
import type { Lab, LabHost } from '../../test/support/lab/lab.ts';
import { outsideClient, type Placement } from '../data-plane/published-port.ts';
import type { Ground, Side } from '../ground.ts';
import { HTTP_PROGRAMS, SERVER_PORT, startHttpServer, untilServed } from '../http.ts';
import { startDaemon } from './daemon.ts';
import { MTU_BYTES, PORT as VXLAN_PORT } from './kernel-vxlan.ts';
import { addBridge, vxlanCommand } from './kernel-vxlan-bridge.ts';

const PUBLISHED_PORT = 8080;
/** Addresses on the link between the forwarding host and the server. */
const [GATEWAY, SERVER] = ['10.10.0.1', '10.10.0.2'];
/** Addresses on the link between the forwarding host and a client in a container there. */
const [CLIENT_GATEWAY, CLIENT] = ['10.10.1.1', '10.10.1.2'];
const VNI = 4104;

/** Place of the server. With `vip`, it is remote, and the client runs on the forwarding host. */
type Layout = Placement | 'vip';

/** Server on a host of the underlay, with nothing in front. */
export const plainServer: Side = {
  name: 'plain-server',
  programs: HTTP_PROGRAMS,
  build: async (ground) => {
    const to = ground.addHost('plain-server');
    await startHttpServer(ground.lab, to);
    return { from: await ground.once(outsideClient), to, address: to.address };
  },
};

/** Returns a DNAT rule with connection tracking in front of the server, as Docker uses. */
export function nftDnat(placement: Layout): Side {
  return forwarder('nft-dnat', placement, {}, async (lab, host) => {
    const rules = `table ip bench {
      chain tunnel-in { type filter hook prerouting priority raw; udp dport ${VXLAN_PORT} notrack; }
      chain tunnel-out { type filter hook output priority raw; udp dport ${VXLAN_PORT} notrack; }
      chain publish {
        type nat hook prerouting priority dstnat;
        tcp dport ${PUBLISHED_PORT} dnat to ${SERVER}:${SERVER_PORT};
      }
    }`;
    await lab.exec(host, ['sysctl', '-qw', 'net.ipv4.ip_forward=1']);
    await lab.exec(host, ['nft', rules]);
  });
}

/**
 * Returns Debian's HAProxy in front of the server. Like a published port, the TCP mode does not
 * parse requests.
 */
export function haproxy(placement: Placement): Side {
  return forwarder('haproxy', placement, { haproxy: 'haproxy' }, async (lab, host) => {
    const file = `${lab.folder}/${host.name}.cfg`;
    const lines = [
      ...['global', 'maxconn 1000', 'listen published', 'mode tcp', `bind :${PUBLISHED_PORT}`],
      ...['connect', 'client', 'server'].map((phase) => `timeout ${phase} 30s`),
      `server only ${SERVER}:${SERVER_PORT}`,
    ];
    writeFileSync(file, `${lines.join('\n')}\n`);
    await startDaemon(lab, host, ['haproxy', '-W', '-db', '-f', file], /Loading success/);
  });
}

/** Gives each forwarder its own host, so that connection tracking slows down no other program. */
function forwarder(
  name: string,
  placement: Layout,
  programs: Readonly<Record<string, string>>,
  start: (lab: Lab, host: LabHost) => Promise<void>,
): Side {
  const build = async (ground: Ground) => {
    const { lab } = ground;
    const host = ground.addHost(`${name}-${placement}`);
    const to =
      placement === 'local' ? behindVeth(lab, host, 'server', SERVER) : behindVxlan(ground, host);
    lab.ip([`addr add ${GATEWAY}/24 dev server`, 'link set server up'], host);
    lab.ip([`route add default via ${GATEWAY}`], to);
    await startHttpServer(lab, to);
    await start(lab, host);
    const from = placement === 'vip' ? addClient(lab, host) : await ground.once(outsideClient);
    const path = { from, to, address: host.address, port: PUBLISHED_PORT };
    await untilServed(lab, path);
    return path;
  };
  return { name, programs: { ...HTTP_PROGRAMS, ...programs }, build };
}

function addClient(lab: Lab, host: LabHost): string {
  const netns = behindVeth(lab, host, 'client', CLIENT);
  lab.ip([`addr add ${CLIENT_GATEWAY}/24 dev client`, 'link set client up'], host);
  lab.ip([`route add default via ${CLIENT_GATEWAY}`], netns);
  return netns;
}

/** Creates a namespace with `address` on `host`, behind the veth `device`. */
function behindVeth(lab: Lab, host: LabHost, device: string, address: string): string {
  const netns = `${host.netns}-${device}`;
  lab.ip([`netns add ${netns}`]);
  lab.ip([`link add ${device} type veth peer name eth0 netns ${netns}`], host);
  lab.ip(['link set eth0 up', `addr add ${address}/24 dev eth0`], netns);
  return netns;
}

/** Creates the server's namespace on a new host, which `front` reaches by the VXLAN device `server`. */
function behindVxlan(ground: Ground, front: LabHost): string {
  const back = ground.addHost(`${front.name}-back`);
  const segment = (host: LabHost, other: LabHost) => {
    return { host, vni: VNI, local: host.address, remote: other.address, mtuBytes: MTU_BYTES.v4 };
  };
  ground.lab.ip([vxlanCommand('server', segment(front, back))], front);
  return addBridge(ground.lab, segment(back, front))(SERVER);
}
