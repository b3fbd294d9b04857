import type { Lab, LabHost } from '../../test/support/lab/lab.ts';
import type { DualStackHost, Ground, Path, Side } from '../ground.ts';
import { MTU_BYTES, PORT, type Variant } from './kernel-vxlan.ts';

const NAME = 'kernel-vxlan-bridge';

/** Containers behind a veth, a bridge and kernel VXLAN, with IPv4 on an IPv4 underlay. */
export const kernelVxlanBridge: Side = variant({ vni: 4101, inner: 'v4', outer: 'v4' });
/** Containers behind a veth, a bridge and kernel VXLAN, with IPv6 on an IPv4 underlay. */
export const kernelVxlanBridgeV6: Side = variant({ vni: 4102, inner: 'v6', outer: 'v4' });
/** Containers behind a veth, a bridge and kernel VXLAN, with IPv4 on an IPv6 underlay. */
export const kernelVxlanBridgeV6Underlay: Side = variant({ vni: 4103, inner: 'v4', outer: 'v6' });

/** Part of an overlay network on one host. */
export interface Segment {
  readonly host: LabHost;
  readonly vni: number;
  /** Underlay addresses of this host and of the other host. */
  readonly local: string;
  readonly remote: string;
  readonly mtuBytes: number;
}

/** Returns the `ip` command that creates the VXLAN device `name` of a segment. */
export function vxlanCommand(name: string, { vni, local, remote, mtuBytes }: Segment): string {
  const tunnel = `id ${vni} local ${local} remote ${remote} dstport ${PORT}`;
  return `link add ${name} mtu ${mtuBytes} type vxlan ${tunnel}`;
}

/**
 * Creates a network namespace with a bridge and a VXLAN device, as Docker Swarm does for each
 * network. The namespace has no firewall rules and no connection tracking.
 *
 * @returns a function that adds a container with an address, and returns the container's namespace
 */
export function addBridge(lab: Lab, segment: Segment): (address: string) => string {
  const { host, vni, mtuBytes } = segment;
  const bridge = `${host.netns}-br${vni}`;
  lab.ip([`netns add ${bridge}`]);
  lab.ip([vxlanCommand('vx0', segment), `link set vx0 netns ${bridge}`], host);
  lab.ip(['link add br0 up type bridge', 'link set vx0 master br0 up'], bridge);
  let containers = 0;
  return (address) => {
    const port = `veth${containers++}`;
    const netns = `${bridge}-${port}`;
    const peer = `peer name eth0 mtu ${mtuBytes} netns ${netns}`;
    lab.ip([`netns add ${netns}`]);
    lab.ip([`link add ${port} mtu ${mtuBytes} master br0 up type veth ${peer}`], bridge);
    const prefix = address.includes(':') ? '64 nodad' : '24';
    lab.ip(['link set lo up', 'link set eth0 up', `addr add ${address}/${prefix} dev eth0`], netns);
    return netns;
  };
}

function variant(options: Variant): Side {
  return { name: NAME, build: async (ground) => build(ground, options) };
}

/** Creates two containers on each host. The second pair are the bystanders of the first pair. */
function build({ lab, hosts: [first, second] }: Ground, { vni, inner, outer }: Variant): Path {
  const underlay = (host: DualStackHost): string => (outer === 'v4' ? host.address : host.address6);
  const bridgeOn = (host: DualStackHost, other: DualStackHost) => {
    const ends = { local: underlay(host), remote: underlay(other) };
    return addBridge(lab, { host, vni, ...ends, mtuBytes: MTU_BYTES[outer] });
  };
  const [addSender, addReceiver] = [bridgeOn(first, second), bridgeOn(second, first)];
  const subnet = inner === 'v4' ? '10.9.0.' : 'fd00:9::';
  const pair = (number: number): Path => {
    const address = `${subnet}${number + 1}`;
    return { from: addSender(`${subnet}${number}`), to: addReceiver(address), address };
  };
  return { ...pair(1), bystanders: pair(3) };
}
