import { existsSync, readFileSync } from 'node:fs';
import { type Ip, parseIp } from '../../../core/net/ip.ts';
import { type HeldNetns, holdNetns } from '../../../io/linux/foreign-netns.ts';
import { runInNetns } from '../../../io/linux/run-in-netns.ts';

/** Gateway of a default route in `net/route`. A route that drops packets has the device `*`. */
const DEFAULT_ROUTE = /^[^*\s]+\t0{8}\t(\w{8})\t(?:\S+\t){4}0{8}\t/gm;
/** Gateway of a default route in `net/ipv6_route`. A route that drops packets has the device `lo`. */
const DEFAULT_ROUTE6 = /^0{32} 00 \w{32} \w\w (\w{32}) .* (?!lo$)\S+$/gm;

/**
 * Default gateways of the containers that can have networks beside weft's. A runtime adds and removes
 * those at any time, so each call asks the kernel.
 */
export class ClientGateways {
  /** Namespaces and their last known gateways, by address. The map is BOUNDED by the containers. */
  readonly #clients = new Map<string, { readonly netnsPath: string; gateways: readonly Ip[] }>();

  /** Registers the network namespace of a client. Undefined removes it. */
  set(client: string, netnsPath: string | undefined): void {
    const { gateways = [] } = this.#clients.get(client) ?? {};
    if (netnsPath === undefined) this.#clients.delete(client);
    else this.#clients.set(client, { netnsPath, gateways });
  }

  /** Returns a client's gateways. A route without one has the unspecified address. */
  of(client: string): readonly Ip[] {
    const known = this.#clients.get(client);
    if (known === undefined) return [];
    let netns: HeldNetns | undefined;
    try {
      netns = holdNetns(known.netnsPath);
      // A path through the engine's process ends with that process. Meanwhile no network changes.
      if (netns !== undefined) known.gateways = runInNetns(netns.path, readGateways);
    } catch {
      return []; // A lack of descriptors must neither end the DNS thread nor open a network.
    } finally {
      netns?.close();
    }
    return known.gateways;
  }
}

function readGateways(): Ip[] {
  const find = (file: string, route: RegExp): string[] => {
    const path = `/proc/thread-self/net/${file}`;
    const table = existsSync(path) ? readFileSync(path, 'latin1') : ''; // A kernel may lack IPv6.
    return Array.from(table.matchAll(route), ([, gateway = '']) => gateway);
  };
  return [
    // The kernel prints an IPv4 address as a little-endian number.
    ...find('route', DEFAULT_ROUTE).map((hex) => Buffer.from(hex, 'hex').reverse().join('.')),
    ...find('ipv6_route', DEFAULT_ROUTE6).map((hex) => hex.replace(/.{4}(?!$)/g, '$&:')),
  ].map(parseIp);
}
