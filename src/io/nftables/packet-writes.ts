// Recent kernels refuse the nftables rules that write to a packet in every network namespace that
// belongs to a user namespace: in an unprivileged LXC guest, or a container under `userns-remap`.

import { CommandError, runCommand } from '../process.ts';

/** Checks whether `nft` has failed because the kernel forbids a rule. */
export function isForbiddenRule(error: unknown): boolean {
  if (!(error instanceof CommandError) || error.detail.code !== 'COMMAND_FAILED') return false;
  return error.detail.stderr.includes('Could not process rule: Operation not permitted');
}

/** Checks whether the kernel forbids such rules on this host. Installs nothing. */
export async function forbidsPacketWrites(): Promise<boolean> {
  const sample = 'table inet weft-probe { chain sample { ip saddr set 192.0.2.1; }; }';
  return await runCommand(['nft', '--check', sample]).then(() => false, isForbiddenRule);
}
