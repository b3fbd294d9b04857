/** Renders the removal of the release 0.2.0's filter chain, whether or not `table` has it. */
export function renderOldChainRemoval(table: string): string {
  const commands = ['add', 'flush', 'delete'].map((verb) => `${verb} chain inet ${table}`);
  return commands.map((command) => `${command} postrouting\n`).join('');
}
