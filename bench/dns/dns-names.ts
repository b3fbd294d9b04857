import { formatIpv4, parseCidr, parseIpv4 } from '../../src/core/net/address.ts';
import type { ZoneNetwork } from '../../src/dns/zone.ts';

/** Size of the network in the DNS benchmark. The numbers represent a large cluster. */
export const SIZE = { services: 1_000, endpointsOfEach: 10 } as const;
/** First service VIP. Endpoint addresses start at {@link FIRST_ENDPOINT}. */
const FIRST_VIP = parseIpv4('10.9.0.2');
const FIRST_ENDPOINT = parseIpv4('10.9.64.0');

/**
 * Returns the DNS name and the VIP of service `index`. Every measured server resolves this name to
 * this address.
 */
export function nameOf(index: number): { readonly name: string; readonly address: string } {
  return { name: `service-${index}.bench.weft`, address: formatIpv4(FIRST_VIP + index) };
}

/** Returns the DNS name and the VIP of every service in the benchmark. */
export function allNames(): readonly ReturnType<typeof nameOf>[] {
  return Array.from({ length: SIZE.services }, (_, index) => nameOf(index));
}

/** Builds the network with all services and endpoints of the DNS benchmark. */
export function benchNetwork(): ZoneNetwork {
  const services = Array.from({ length: SIZE.services }, (_, index) => ({
    name: `service-${index}`,
    aliases: [],
    vips: [FIRST_VIP + index],
    ports: [],
    endpoints: Array.from({ length: SIZE.endpointsOfEach }, (__, slot) => ({
      names: [`service-${index}.${slot}.abcdefghijklmnopqrstuvwxy`],
      addresses: [FIRST_ENDPOINT + index * SIZE.endpointsOfEach + slot],
      serves: true,
    })),
  }));
  return { id: 'bench', name: 'bench', subnet: parseCidr('10.9.0.0/16'), services, endpoints: [] };
}
