// Sites behind routers with one-to-one NAT. The lab's underlay takes the place of the internet.
import type { LabAgent } from './cluster.ts';
import type { Lab, LabHost } from './lab.ts';
import type { WirePacket } from './wire-capture.ts';

/** Block of the public addresses (RFC 5737). Site N has .N0 for its router, and .N1 to .N9. */
const PUBLIC_PREFIX = '203.0.113';
/** Subnet with the public addresses of the sites 1 to 5. */
export const SITES_BLOCK = `${PUBLIC_PREFIX}.0/26`;
/** MTU between the three sites, in bytes. */
const THREE_SITES_MTU_BYTES = 1400;

/** A new connection from outside needs a translation, and there is no hairpin NAT. */
const RULES = `table ip site {
  map inward { type ipv4_addr : ipv4_addr; }
  map outward { type ipv4_addr : ipv4_addr; }
  chain prerouting { type nat hook prerouting priority dstnat; iifname eth0 dnat to ip daddr map @inward; }
  chain postrouting { type nat hook postrouting priority srcnat; oifname eth0 snat to ip saddr map @outward; oifname eth0 masquerade; }
  chain input { type filter hook input priority 0; iifname != eth0 ip daddr ${PUBLIC_PREFIX}.0/24 drop; }
  chain forward { type filter hook forward priority 0; ct state invalid drop; iifname eth0 ct state new ct status ! dnat drop; }
}`;

const BLACK_HOLE = `table ip black-hole {
  chain output { type filter hook output priority 0; icmp type destination-unreachable icmp code frag-needed drop; }
}`;

export interface SiteOptions {
  /** First three bytes of the inner /24. Sites may share them. */
  readonly prefix?: string;
  /** MTU of the router's outer link, in bytes. The hosts have 1500. */
  readonly mtuBytes?: number;
  /** True if the router drops larger packets without an ICMP error. */
  readonly isBlackHole?: boolean;
  /** Round-trip time to another site with the same options. */
  readonly roundTripMs?: number;
  /** Share of the packets to another such site that are lost, in each direction. */
  readonly lossPercent?: number;
}

/** Router and inner subnet of one site. */
export class Site {
  /** Its `address` is public, and is the source of the hosts without an address of their own. */
  readonly router: LabHost;
  /** Name of the router's inner interface. */
  readonly segment: string;
  readonly #lab: Lab;
  readonly #number: number;
  readonly #prefix: string;
  #hosts = 0;

  private constructor(lab: Lab, number: number, prefix: string, mtuBytes: number) {
    this.#lab = lab;
    this.#number = number;
    this.#prefix = prefix;
    this.segment = `lan${number}`;
    this.router = addPublicHost(lab, `router${number}`, number * 10, mtuBytes);
    lab.addSegment(this.segment, this.router);
    const inner = [`addr add ${prefix}.1/24 dev ${this.segment}`, `link set ${this.segment} up`];
    lab.ip(inner, this.router);
  }

  /** @param number - From 1 to 9, and unique in the lab. */
  static async open(lab: Lab, number: number, options: SiteOptions = {}): Promise<Site> {
    const { prefix = '192.168.70', mtuBytes = 1500, roundTripMs = 0, lossPercent = 0 } = options;
    const site = new Site(lab, number, prefix, mtuBytes);
    await lab.exec(site.router, ['sysctl', '-qw', 'net.ipv4.ip_forward=1']);
    await lab.exec(site.router, ['nft', RULES]);
    if (options.isBlackHole) await lab.exec(site.router, ['nft', BLACK_HOLE]);
    // A round trip passes the cables of two routers twice.
    if (roundTripMs > 0) await lab.impair(site.router, roundTripMs / 4, lossPercent / 2);
    return site;
  }

  /** Adds a host with a public address on the router. The Nth host of each site has .(N + 1). */
  async addHost(name: string): Promise<LabHost & { readonly localAddress: string }> {
    const host = this.addHiddenHost(name);
    const localAddress = host.address;
    const address = `${PUBLIC_PREFIX}.${this.#number}${this.#hosts}`;
    this.#lab.ip([`addr add ${address}/32 dev eth0`], this.router);
    const elements = `add element ip site inward { ${address} : ${localAddress} }
      add element ip site outward { ${localAddress} : ${address} }`;
    await this.#lab.exec(this.router, ['nft', elements]);
    return { ...host, address, localAddress };
  }

  /** Adds a host with outgoing connections only. */
  addHiddenHost(name: string): LabHost {
    this.#hosts += 1;
    const [address, gateway] = [`${this.#prefix}.${this.#hosts + 1}`, `${this.#prefix}.1`];
    const host = { ...this.#lab.addHost(name), address, gateway, router: this.router };
    this.#lab.plug(host, this.segment);
    const route = `route add default via ${gateway}`;
    this.#lab.ip(['addr flush dev eth0', `addr add ${host.address}/24 dev eth0`, route], host);
    return host;
  }
}

/**
 * Opens three sites with 40 ms and an MTU of 1400 between them. The first two have the same inner
 * subnet, and the router of the third sends no ICMP error for a large packet.
 */
export function openThreeSites(lab: Lab): Promise<[Site, Site, Site]> {
  const far = { mtuBytes: THREE_SITES_MTU_BYTES, roundTripMs: 40 };
  return Promise.all([
    Site.open(lab, 1, far),
    Site.open(lab, 2, far),
    Site.open(lab, 3, { ...far, prefix: '192.168.80', isBlackHole: true }),
  ]);
}

/** Adds a client of the three sites, outside {@link SITES_BLOCK}. */
export function addOutsideHost(lab: Lab, name: string): LabHost {
  return addPublicHost(lab, name, 100, THREE_SITES_MTU_BYTES);
}

/** Checks whether a packet on the underlay travels from one site to another. */
export function isBetweenSites(packet: Pick<WirePacket, 'source' | 'destination'>): boolean {
  const isOutside = (address: string) => /^203\.0\.113\.\d{3}$/.test(address);
  return !isOutside(packet.source) && !isOutside(packet.destination);
}

/** Adds a host whose interface has the public address that ends in `last`, from 100 for a node. */
export function addPublicHost(lab: Lab, name: string, last: number, mtuBytes = 1500): LabHost {
  const host = { ...lab.addHost(name, mtuBytes), address: `${PUBLIC_PREFIX}.${last}` };
  lab.ip(['addr flush dev eth0', `addr add ${host.address}/24 dev eth0`], host);
  return host;
}

/** Returns the flags of `weft init` and `weft join` that give a host's addresses. */
export function addressFlags({ address, localAddress }: LabHost): string[] {
  const listen = localAddress === undefined ? [] : ['--listen-addr', localAddress];
  return ['--advertise-addr', address, ...listen];
}

/** Joins an agent with its host's addresses. In the manager's site, it uses the local address. */
export async function joinSite(
  through: LabAgent,
  agent: LabAgent,
  role: 'manager' | 'worker',
): Promise<void> {
  const { stdout } = await through.weft('join-token', '-q', role);
  const { address, localAddress = address, router } = through.host;
  const manager = router === agent.host.router ? localAddress : address;
  await agent.weft('join', '--token', stdout.trim(), ...addressFlags(agent.host), manager);
}
