// Commands that set up and inspect network namespaces, independently of weft's own netlink code.
import { netnsPath } from '../../../src/io/linux/netns.ts';
import { type RunCommand, runCommand, withPrefix } from '../../../src/io/process.ts';

/** Runs commands in the namespace with this name or path. Their /sys still shows the host's. */
export function commandsIn(netns: string): RunCommand {
  return withPrefix(runCommand, ['nsenter', `--net=${netnsPath(netns)}`, '--']);
}

/** Runs `ip -batch` in a namespace, or else in that of this thread. Stops at the first failure. */
export async function ipBatch(
  netns: string | undefined,
  lines: readonly string[],
  family?: 4 | 6,
): Promise<void> {
  const run = netns === undefined ? runCommand : commandsIn(netns);
  const input = lines.map((line) => `${line}\n`).join('');
  await run(['ip', ...(family === undefined ? [] : [`-${family}`]), '-batch', '-'], { input });
}

export async function readSysctl(key: string, netns: string): Promise<string> {
  return (await commandsIn(netns)(['cat', `/proc/sys/${key}`])).trim();
}
