import { AgentClient, connect } from './agent-client.ts';
import { refused } from './cli-error.ts';
import type { Cli } from './command.ts';
import { localSocket } from './local-socket.ts';
import { sshTargetOf } from './ssh-host.ts';
import type { SshTunnel } from './ssh-tunnel.ts';
import type { Terminal } from './terminal.ts';

/** Top-level commands that act on the machine where they run, and not through an agent's API. */
const LOCAL_FAMILIES = ['agent', 'cleanup', 'cni', 'dial-stdio', 'docker-plugin', 'import'];

interface OwnedCli extends Cli {
  /** Throws a `CliError` if the command would act on this machine instead of the selected host. */
  readonly checkHost: () => void;
  readonly close: () => void;
}

/** Creates the context of the top-level command `family`, for the value `host` of `--host`. */
export async function createCli(
  terminal: Terminal,
  host: string | undefined,
  family: string,
): Promise<OwnedCli> {
  const isLocal = family !== 'agent' && terminal.tunnel === undefined;
  const socket = isLocal ? await localSocket(terminal, host) : undefined;
  const ssh = sshTargetOf(host, terminal.env);
  const tunnels = ssh && (await import('./ssh-tunnel.ts'));
  let tunnel: SshTunnel | undefined;
  let isWaiting = false;
  const onWait = (): void => {
    if (!isWaiting) terminal.writeError('weft: the agent is starting, waiting for it\n');
    isWaiting = true;
  };
  return {
    terminal,
    ssh,
    client: () => {
      tunnel ??= ssh && tunnels && new tunnels.SshTunnel(ssh, terminal.env);
      const route = terminal.tunnel ?? tunnel;
      return route
        ? new AgentClient(route, terminal.env, onWait, '')
        : connect(host, terminal.env, onWait, socket);
    },
    checkHost: () => {
      if (ssh === undefined || !LOCAL_FAMILIES.includes(family)) return;
      throw refused(
        `Cannot use ${ssh.url} for "weft ${family}", which acts on the machine where it runs: log in to that host, or unset --host and WEFT_HOST`,
      );
    },
    close: () => tunnel?.close(),
  };
}
