import { isIpAddress } from '../../core/net/ip.ts';
import { usageError } from './cli-error.ts';
import type { SshTarget } from './ssh-tunnel.ts';

const SSH_URL =
  /^ssh:\/\/(?:(?<user>[^/]*)@)?(?:\[(?<ipv6>[^\]]*)\]|(?<name>[^:/]*))(?::(?<port>[^/]*))?(?<path>\/.*)?$/s;
/** Pattern of a name that is no option of `ssh`, and stays one word in a `ProxyCommand`. */
const NAME = /^\w[\w.@-]*$/;
const PORT_MAX = 65_535;

/**
 * Reads `--host`, or else `WEFT_HOST`. Returns undefined unless its scheme is `ssh`.
 *
 * @throws {CliError} if the URL is invalid
 */
export function sshTargetOf(
  flag: string | undefined,
  env: Readonly<Record<string, string | undefined>>,
): SshTarget | undefined {
  const url = flag ?? env.WEFT_HOST;
  if (!url?.startsWith('ssh://')) return undefined;
  const { user, ipv6, name = '', port, path = '/' } = SSH_URL.exec(url)?.groups ?? {};
  const refuse = (expected: string): never => {
    const shown = JSON.stringify(url.replace(/^(ssh:\/\/[^:/@]*):[^/]*@/, '$1:…@'));
    const origin = flag === undefined ? 'WEFT_HOST' : '--host';
    throw usageError(`Cannot use ${origin} ${shown}: expected ${expected}`);
  };
  if (user !== undefined && !NAME.test(user)) refuse('a user name without a password before "@"');
  if (!(ipv6 === undefined ? NAME.test(name) : isIpAddress(ipv6))) {
    refuse('a host name or an address, as in ssh://[user@]host[:port][/path/to/socket]');
  }
  if (port !== undefined && !(/^[1-9]\d*$/.test(port) && Number(port) <= PORT_MAX)) {
    refuse(`a port from 1 to ${PORT_MAX}`);
  }
  const socket = socketOf(path) ?? refuse('the path of a socket, without "?", "#" or "\\"');
  return { url, host: ipv6 ?? name, user, port, socket: socket === '/' ? undefined : socket };
}

/** Decodes a URL's path. Refuses the characters that shells quote in different ways. */
function socketOf(path: string): string | undefined {
  try {
    const decoded = decodeURIComponent(path);
    return /[?#]/.test(path) || /[\\\p{Cc}]/u.test(decoded) ? undefined : decoded;
  } catch {
    return undefined;
  }
}
