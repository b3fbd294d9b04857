import { access, readFile } from 'node:fs/promises';
import { parseResolvConf, type ResolvConf } from '../../dns/resolv-conf.ts';
import { RESOLV_CONF_PATHS } from '../../io/host-resolvers.ts';

export interface HostResolver {
  /** Name servers in the host's resolv.conf. */
  readonly nameservers: readonly string[];
  /** Software installed on this host that configures name servers or forwards DNS queries. */
  readonly has: readonly HostResolverKind[];
}

export type HostResolverKind = 'systemd-resolved' | 'NetworkManager' | 'dnsmasq' | 'docker';
/** Path whose existence reveals each kind of resolver software. */
const TRACES: Readonly<Record<HostResolverKind, string>> = {
  'systemd-resolved': RESOLV_CONF_PATHS.behindStub,
  NetworkManager: '/run/NetworkManager',
  dnsmasq: '/etc/dnsmasq.d',
  docker: '/var/run/docker.sock',
};

export async function hostResolver(): Promise<HostResolver> {
  const kinds = Object.keys(TRACES) as HostResolverKind[];
  const has = await Promise.all(kinds.map((kind) => exists(TRACES[kind])));
  return {
    nameservers: (await readHostResolvConf()).nameservers,
    has: kinds.filter((_, index) => has[index]),
  };
}

/** Reads the host's resolv.conf. Returns an empty configuration if the file is unreadable. */
export async function readHostResolvConf(): Promise<ResolvConf> {
  return parseResolvConf(await readFile(RESOLV_CONF_PATHS.host, 'utf8').catch(() => ''));
}

async function exists(path: string): Promise<boolean> {
  return await access(path).then(
    () => true,
    () => false,
  );
}
