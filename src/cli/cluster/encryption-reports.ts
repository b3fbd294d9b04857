// Output of init, join and update about the cluster's encryption. It comes from the node's status,
// because an older leader stores the setting without effect.

import type { WeftStatus } from '../../protocol/messages/status-messages.ts';
import { unlessMissing } from '../common/agent-client.ts';
import { refused } from '../common/cli-error.ts';
import type { Cli } from '../common/command.ts';
import type { Terminal } from '../common/terminal.ts';
import { waitForChange } from '../service/change-progress.ts';
import { runWait } from '../service/wait-clock.ts';

type ClusterStatus = Partial<WeftStatus['cluster']>;

/** Prints the mode of a cluster that encrypts. Throws a `CliError` unless it is `wanted`. */
export async function reportEncryption(cli: Cli, wanted: string | undefined): Promise<void> {
  const { encryption } = (await requireMode(cli, wanted)) ?? {};
  if (encryption === undefined || encryption === 'per-network') return;
  const traffic = encryption === 'all' ? 'all traffic between nodes' : 'the traffic between sites';
  cli.terminal.write(
    `\nThe cluster encrypts ${traffic}. To change that, run "weft update --encryption MODE".\n`,
  );
}

/** Waits until the nodes apply a mode. Throws a `CliError` that names those that do not. */
export async function waitForEncryption(cli: Cli, clusterId: string, mode: string): Promise<void> {
  const change = { protects: [clusterId], limits: 'encryption' } as const;
  await runWait(cli.client(), cli.terminal, (deps) => waitForChange(deps, change));
  await requireMode(cli, mode);
}

export function warnOfPlaintext(terminal: Terminal, cluster: ClusterStatus): void {
  if (cluster?.warning !== undefined) terminal.writeError(`Warning: ${cluster.warning}\n`);
}

async function requireMode(cli: Cli, wanted: string | undefined): Promise<ClusterStatus> {
  const { cluster } = (await unlessMissing(cli.client().call('GET /weft/status'))) ?? {};
  const mode = cluster?.encryption ?? 'per-network';
  if (wanted !== undefined && mode !== wanted) {
    throw refused(
      `Cannot confirm the encryption ${wanted}: this node applies ${mode}, expected an upgrade of its agent and of the leader, and a session between them`,
    );
  }
  warnOfPlaintext(cli.terminal, cluster);
  return cluster;
}
