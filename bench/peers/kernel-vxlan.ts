import type { DualStackHost, Ground, Path, Side } from '../ground.ts';

/**
 * UDP port of the kernel's VXLAN devices. The port differs from weft's, as it would on a host that
 * runs both.
 */
export const PORT = 8472;
/**
 * MTU of the VXLAN devices: the underlay MTU minus the Ethernet, VXLAN, UDP and outer IP headers.
 */
export const MTU_BYTES: Readonly<Record<'v4' | 'v6', number>> = { v4: 1450, v6: 1430 };

/** Identifier and address families of a kernel VXLAN network. */
export interface Variant {
  readonly vni: number;
  /** Address family of the overlay. */
  readonly inner: 'v4' | 'v6';
  /** Address family of the underlay. */
  readonly outer: 'v4' | 'v6';
}

/** Kernel VXLAN between two network namespaces, with an IPv4 overlay on an IPv4 underlay. */
export const kernelVxlan: Side = variant({ vni: 4098, inner: 'v4', outer: 'v4' });
/** Kernel VXLAN with an IPv6 overlay on an IPv4 underlay. */
export const kernelVxlanV6: Side = variant({ vni: 4099, inner: 'v6', outer: 'v4' });
/** Kernel VXLAN with an IPv4 overlay on an IPv6 underlay. */
export const kernelVxlanV6Underlay: Side = variant({ vni: 4100, inner: 'v4', outer: 'v6' });

function variant(options: Variant): Side {
  return { name: 'kernel-vxlan', build: async (ground) => build(ground, options) };
}

/**
 * Creates a VXLAN device on each host and moves it into a separate network namespace, like a task's
 * interface.
 */
function build(ground: Ground, { vni, inner, outer }: Variant): Path {
  const { lab } = ground;
  const underlay = (host: DualStackHost): string => (outer === 'v4' ? host.address : host.address6);
  const [from, to] = ground.ends((host, index) => ({
    host,
    netns: `${lab.prefix}k${vni}-${index}`,
    address: inner === 'v4' ? `10.8.0.${index + 1}` : `fd00:8::${index + 1}`,
    mac: `02:00:00:00:08:0${index + 1}`,
  }));
  const prefix = inner === 'v4' ? '24' : '64 nodad';
  for (const [near, far] of [
    [from, to],
    [to, from],
  ] as const) {
    lab.ip([`netns add ${near.netns}`]);
    lab.ip(
      [
        `link add vx0 type vxlan id ${vni} local ${underlay(near.host)} dstport ${PORT} nolearning`,
        `link set vx0 address ${near.mac} mtu ${MTU_BYTES[outer]}`,
        `link set vx0 netns ${near.netns}`,
      ],
      near.host,
    );
    lab.ip(
      [
        'link set lo up',
        'link set vx0 up',
        `addr add ${near.address}/${prefix} dev vx0`,
        `neigh add ${far.address} lladdr ${far.mac} dev vx0 nud permanent`,
      ],
      near.netns,
    );
    lab.bridge(near.netns, ['fdb', 'append', far.mac, 'dev', 'vx0', 'dst', underlay(far.host)]);
  }
  return { from: from.netns, to: to.netns, address: to.address };
}
