// nftables rules that keep a host from becoming a router when weft enables IP forwarding.

import { baseChain, chain, LITERAL_NAME, renderTable } from './nft-syntax.ts';

export type IpFamily = 'ipv4' | 'ipv6';

/** Name of the guard's nftables table. The table can outlive weft's other tables. */
export const GUARD_TABLE = 'weft-guard';

/**
 * Priority of the chain for new connections: after the source NAT of all other programs. The kernel
 * skips the remaining NAT chains once one has translated a connection.
 */
const AFTER_SRCNAT_PRIORITY = 300;
/** Interfaces of the Kubernetes network plugins that route between pods without NAT. */
const POD_INTERFACES = [
  ...['cni0', 'flannel*', 'cali*', 'cilium_*', 'lxc*'],
  ...['kube-bridge', 'eni*', 'antrea-gw0', 'ovn-k8s-mp0'],
];
/** Interfaces from which containers may connect without NAT. */
const CONTAINER_INTERFACES = ['docker0', 'podman*', 'cni*', 'veth*'];
/** Kinds of the devices of VPNs. WireGuard in user space has a TUN device. */
const VPN_KINDS = ['wireguard', 'tun'];

/**
 * Renders the table that drops the forwarded packets for which no program has asked.
 *
 * Engines, CNI plugins and kube-proxy ask with NAT: DNAT for a published port, and masquerading for
 * outbound traffic. The guard thus needs no list of their networks. Only a connection's first packet
 * passes a NAT chain, and a packet without a connection passes none.
 *
 * @param device - Name of the host interface, whose packets the table `inet weft` judges.
 * @param guarded - Guarded families, each with the input interfaces that already forwarded.
 * @param underlay - Name of the underlay's interface. If it is a VPN's, this host may be the hub
 *   between other nodes, so packets may leave through it again.
 */
export function renderGuard(
  device: string,
  guarded: ReadonlyMap<IpFamily, readonly string[]>,
  underlay = '',
): string {
  const hubRules = (LITERAL_NAME.test(underlay) ? VPN_KINDS : []).map(
    (kind) => `iifname "${underlay}" oifname "${underlay}" meta iifkind "${kind}" accept`,
  );
  const both = [device, ...POD_INTERFACES];
  const families = [...guarded.keys()];
  const judge = `meta nfproto vmap { ${families.map((one) => `${one} : goto ${one}`).join(', ')} }`;
  const ofFamilies = [...guarded].map(([family, routed]) =>
    chain(family, [
      ...[...both, ...CONTAINER_INTERFACES, ...routed].map((name) => `iifname "${name}" accept`),
      ...both.map((name) => `oifname "${name}" accept`),
      ...hubRules,
      'drop',
    ]),
  );
  return renderTable(GUARD_TABLE, [
    ...ofFamilies,
    baseChain('untranslated', `nat hook postrouting priority ${AFTER_SRCNAT_PRIORITY}`, [
      // The host's own packets have no input interface here, and neither have bridged packets.
      'meta iif 0 accept',
      'ct status dnat accept',
      'ct state related accept',
      judge,
    ]),
    baseChain('unconnected', 'filter hook forward priority filter', [
      'ct state new,established,related accept',
      // With br_netfilter, bridged packets pass this hook too.
      'meta iifkind "bridge" meta oifkind "bridge" accept',
      judge,
    ]),
  ]);
}
