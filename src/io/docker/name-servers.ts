import { type Ip, isLoopback, parseIp } from '../../core/net/ip.ts';
import { isApiVersion } from './api-version.ts';
import { DAEMON_CONFIG, listSetting } from './daemon-config.ts';

/** File in which systemd-resolved lists its own upstream servers. */
const SYSTEMD_RESOLV_CONF = '/run/systemd/resolve/resolv.conf';
/** First API version (Docker 28.0) that asks the host's resolvers from the host's namespace. */
const HOST_NAMESPACE_API_VERSION = '1.48';
/** DNS servers that the engine uses if the host has no usable servers (libnetwork `resolvconf`). */
const FALLBACK = ['8.8.8.8', '8.8.4.4', '2001:4860:4860::8888', '2001:4860:4860::8844'];

/** Upstream resolvers that Docker gives to a container that configures none. */
export interface EngineUpstreams {
  /** Upstream DNS resolvers that are queried from inside the container's network namespace. */
  readonly servers: readonly Ip[];
  /**
   * True if Docker's embedded DNS server sends its upstream queries from the engine's network
   * namespace. Firewall rules in the container then miss those queries. Only containers on
   * user-defined networks use the embedded server.
   */
  readonly isHostAsked: boolean;
}

/**
 * Determines an engine's upstream resolvers (libnetwork `resolvconf` and `sandbox_dns_unix.go`).
 * `read` reads a file of the engine, and returns undefined for a missing one.
 */
export function engineUpstreams(
  apiVersion: string,
  read: (path: string) => string | undefined,
): EngineUpstreams {
  const configured = addresses(listSetting(read(DAEMON_CONFIG), 'dns'));
  if (configured.length > 0) return { servers: configured, isHostAsked: false };
  const own = listedServers(read('/etc/resolv.conf'));
  // Docker uses the resolvers behind systemd-resolved's stub only on the default bridge.
  const isStub = own.length > 0 && own.every((server) => server === '127.0.0.53');
  const listed = isStub ? listedServers(read(SYSTEMD_RESOLV_CONF)) : own;
  const reachable = addresses(listed).filter((server) => !isLoopback(server));
  return {
    servers: reachable.length > 0 ? reachable : addresses(FALLBACK),
    isHostAsked:
      isApiVersion(apiVersion, HOST_NAMESPACE_API_VERSION) || addresses(own).some(isLoopback),
  };
}

function listedServers(text: string | undefined): readonly string[] {
  return [...(text ?? '').matchAll(/^\s*nameserver\s+(\S+)/gm)].map(([, server = '']) => server);
}

function addresses(texts: readonly string[]): readonly Ip[] {
  return texts.flatMap((text) => {
    try {
      return [parseIp(text.replace(/%.*$/, ''))];
    } catch {
      return [];
    }
  });
}
