import type { KernelTables } from '../../src/io/routing/kernel-tables.ts';

/** Addresses of each interface of a host. */
export interface HostLinks {
  readonly [device: string]: readonly string[];
}

export function tablesOf(links: HostLinks, defaultDevice = ''): KernelTables {
  const interfaces = Object.entries(links).map(([name, addresses]) => ({
    name,
    mac: '',
    mtuBytes: 1400,
    isUp: true,
    addresses: addresses.map((address) => ({ address, prefix: 24 })),
  }));
  const route = { address: () => 0, prefix: 0, devices: [defaultDevice], isConnected: false };
  return {
    interfaces: async () => interfaces,
    scanRoutes: async (_, take) => take({ ...route, mtuBytes: undefined }),
  };
}
