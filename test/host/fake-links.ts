import { IpCommand } from '../../src/io/routing/ip-command.ts';

/** Addresses of each interface of a host. */
export interface HostLinks {
  readonly [device: string]: readonly string[];
}

export function ipOf(links: HostLinks, defaultDevice = ''): IpCommand {
  const shown = Object.entries(links).map(([ifname, addresses]) => ({
    ifname,
    mtu: 1400,
    flags: ['UP'],
    addr_info: addresses.map((local) => ({
      family: local.includes(':') ? 'inet6' : 'inet',
      local,
      prefixlen: 24,
      scope: 'global',
    })),
  }));
  const route = { address: () => 0, prefix: 0, devices: [defaultDevice], isConnected: false };
  return new IpCommand(
    async () => JSON.stringify(shown),
    async (_, take) => take({ ...route, mtuBytes: undefined }),
  );
}
