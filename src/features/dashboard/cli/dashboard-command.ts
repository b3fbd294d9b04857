import type { DashboardAccess } from '../../../cli/common/api-types.ts';
import type { Cli, WeftCommand } from '../../../cli/common/command.ts';
import type { Terminal } from '../../../cli/common/terminal.ts';
import { formatHostPort } from '../../../core/net/ip.ts';
import { shellCommand } from '../../../core/shell-words.ts';
import { isLoopbackHost } from '../../../io/http/host-header.ts';

/** Loopback address for each address that stands for all interfaces. */
const LOOPBACK_OF: Readonly<Record<string, string>> = { '0.0.0.0': '127.0.0.1', '::': '::1' };

export function fillDashboard(command: WeftCommand, { client, terminal, ssh }: Cli): void {
  command
    .option('-q, --quiet', 'Only print the URL')
    .option('--rotate', 'Replace the token, so that earlier URLs stop working')
    .action(async (flags: { readonly quiet?: boolean; readonly rotate?: boolean }) => {
      const query = { rotate: String(flags.rotate === true) };
      const access = await client().call('POST /weft/dashboard', { query });
      const text = flags.quiet ? `${localUrl(access)}\n` : guide(access, ssh ?? loginOf(terminal));
      terminal.write(text);
    });
}

function localUrl({ host = '', port = 0, token = '' }: DashboardAccess): string {
  return `http://${formatHostPort(LOOPBACK_OF[host] ?? host, port)}/#token=${token}`;
}

type Login = Record<'user' | 'host' | 'port', string | undefined>;

/** Returns this session's login. A laptop may not reach the advertised address, but reached this one. */
function loginOf({ env }: Terminal): Login {
  const [, , host, port] = (env.SSH_CONNECTION ?? '').split(' ');
  return { user: env.SUDO_USER ?? env.USER, host, port };
}

function guide(access: DashboardAccess, login: Login): string {
  const { host = '', port = 0, reachableAt = '' } = access;
  const { user, host: server = reachableAt, port: sshPort = '22' } = login;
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
