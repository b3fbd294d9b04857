import { formatHostPort } from '../../core/net/ip.ts';
import { shellCommand } from '../../core/shell-words.ts';
import { isLoopbackHost } from '../../io/host-header.ts';
import type { DashboardAccess } from '../common/api-types.ts';
import type { Cli, WeftCommand } from '../common/command.ts';

/** Loopback address for each address that stands for all interfaces. */
const LOOPBACK_OF: Readonly<Record<string, string>> = { '0.0.0.0': '127.0.0.1', '::': '::1' };

export function fillDashboard(command: WeftCommand, { client, terminal }: Cli): void {
  command
    .option('-q, --quiet', 'Only print the URL')
    .option('--rotate', 'Replace the token, so that earlier URLs stop working')
    .action(async (flags: { readonly quiet?: boolean; readonly rotate?: boolean }) => {
      const query = { rotate: String(flags.rotate === true) };
      const access = await client().call('POST /weft/dashboard', { query });
      const user = terminal.env.SUDO_USER ?? terminal.env.USER;
      terminal.write(
        flags.quiet === true
          ? `${localUrl(access)}\n`
          : guide(access, user, terminal.env.SSH_CONNECTION),
      );
    });
}

function localUrl({ host = '', port = 0, token = '' }: DashboardAccess): string {
  return `http://${formatHostPort(LOOPBACK_OF[host] ?? host, port)}/#token=${token}`;
}

/** @param connection - Value of `SSH_CONNECTION`: the client's address and port, then the server's. */
function guide(access: DashboardAccess, user: string | undefined, connection = ''): string {
  const { host = '', port = 0, reachableAt = '' } = access;
  // The laptop may not reach the advertised address, but has reached the address of this session.
  const [, , server = reachableAt, sshPort = '22'] = connection.split(' ');
  const tunnel = shellCommand([
    ...['ssh', '-N', '-L', `${port}:${formatHostPort(LOOPBACK_OF[host] ?? host, port)}`],
    ...(sshPort === '22' ? [] : ['-p', sshPort]),
    user ? `${user}@${server}` : server,
  ]);
  return [
    'On this host, open:',
    `  ${localUrl(access)}`,
    '',
    'From a laptop, forward the port, and then open the URL there:',
    `  ${tunnel}`,
    `  ${localUrl({ ...access, host: '127.0.0.1' })}`,
    '',
    'The token in the URL gives read access, also to the logs of tasks. "weft dashboard --rotate" replaces it.',
    ...(isLoopbackHost(host)
      ? []
      : ['Other hosts can reach the dashboard, and its HTTP is not encrypted.']),
    '',
  ].join('\n');
}
