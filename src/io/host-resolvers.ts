import { readFileSync } from 'node:fs';
import { isIP } from 'node:net';
import { hasOnlyStubs, parseResolvConf } from '../dns/resolv-conf.ts';

/** Polling `resolv.conf` also detects replaced files and changed symlink targets. */
const POLL_INTERVAL_MS = 2_000;

export interface ResolvConfPaths {
  readonly host: string;
  /** File with systemd-resolved's upstream resolvers, used if `host` lists only the stub. */
  readonly behindStub: string;
}

/** Default paths of the `resolv.conf` files, valid for hosts with and without systemd. */
export const RESOLV_CONF_PATHS: ResolvConfPaths = {
  host: '/etc/resolv.conf',
  behindStub: '/run/systemd/resolve/resolv.conf',
};

/** List of this host's resolvers, which tracks changes of `resolv.conf`. */
export class HostResolvers {
  readonly #paths: ResolvConfPaths;
  readonly #timer: NodeJS.Timeout;
  /** Addresses of the last read, joined into one string to detect changes. */
  #known = '';

  /** @param onChange - Called at each poll while the servers differ from the last `read`. */
  constructor(paths: ResolvConfPaths, onChange: () => void) {
    this.#paths = paths;
    this.#timer = setInterval(() => {
      if (String(hostResolverAddresses(paths)) !== this.#known) onChange();
    }, POLL_INTERVAL_MS).unref();
  }

  /** Returns the resolvers' addresses. The list is empty if no file names one. */
  read(): readonly string[] {
    const addresses = hostResolverAddresses(this.#paths);
    this.#known = String(addresses);
    return addresses;
  }

  close(): void {
    clearInterval(this.#timer);
  }
}

/** Reads the addresses of the host's DNS resolvers, behind systemd-resolved's stub if there is one. */
export function hostResolverAddresses(
  paths: ResolvConfPaths = RESOLV_CONF_PATHS,
): readonly string[] {
  const host = readResolvConf(paths.host);
  const behind = hasOnlyStubs(host) ? readResolvConf(paths.behindStub) : host;
  const { nameservers } = behind.nameservers.length > 0 ? behind : host;
  return nameservers.filter((address) => isIP(address) !== 0);
}

function readResolvConf(path: string): ReturnType<typeof parseResolvConf> {
  try {
    return parseResolvConf(readFileSync(path, 'utf8'));
  } catch {
    return parseResolvConf(''); // libc also treats an unreadable resolv.conf as empty.
  }
}
