import { access, readFile } from 'node:fs/promises';
import { parseResolvConf, type ResolvConf } from '../../dns/resolv-conf.ts';
import { RESOLV_CONF_PATHS } from '../../io/dns/host-resolvers.ts';

/** How the programs of this host find names. */
export interface HostResolver {
  /** The servers of its resolv.conf. */
  readonly nameservers: readonly string[];
  /** What there is on this host that knows servers, or asks them for others. */
  readonly has: readonly HostResolverKind[];
}

/** What finds names for a host. */
export type HostResolverKind = 'systemd-resolved' | 'NetworkManager' | 'dnsmasq' | 'docker';
/** The trace of each. */
const TRACES: Readonly<Record<HostResolverKind, string>> = {
  'systemd-resolved': RESOLV_CONF_PATHS.behindStub,
  NetworkManager: '/run/NetworkManager',
  dnsmasq: '/etc/dnsmasq.d',
  docker: '/var/run/docker.sock',
};

/** Looks at this host. */
export async function hostResolver(): Promise<HostResolver> {
  const kinds = Object.keys(TRACES) as HostResolverKind[];
  const has = await Promise.all(kinds.map((kind) => exists(TRACES[kind])));
  return {
    nameservers: (await readHostResolvConf()).nameservers,
    has: kinds.filter((_, index) => has[index]),
  };
}

/** The host's resolv.conf; empty if it has none. */
export async function readHostResolvConf(): Promise<ResolvConf> {
  return parseResolvConf(await readFile(RESOLV_CONF_PATHS.host, 'utf8').catch(() => ''));
}

async function exists(path: string): Promise<boolean> {
  return await access(path).then(
    () => true,
    () => false,
  );
}
