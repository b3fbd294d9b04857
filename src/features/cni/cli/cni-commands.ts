import { type FSWatcher, watch } from 'node:fs';
import { join, resolve } from 'node:path';
import { setTimeout as delay } from 'node:timers/promises';
import { refused, usageError } from '../../../cli/common/cli-error.ts';
import type { Cli, WeftCommand } from '../../../cli/common/command.ts';
import { flag, type Parsed } from '../../../cli/common/flags.ts';
import type { Terminal } from '../../../cli/common/terminal.ts';
import { integer, nonEmpty } from '../../../cli/common/values.ts';
import { ANNOTATIONS_CAPABILITY } from '../calls/plugin-config.ts';
import { InstallError } from '../chain/install-error.ts';
import { PLUGIN_NAME } from '../chain/plugin-list.ts';
import { publishFile } from '../chain/publish-file.ts';
import { ChainKeeper } from './chain-keeper.ts';
import { unchainPlugin } from './plugin-chain.ts';
import { installPlugin, removeUnusedCopies, uninstallPlugin } from './plugin-copy.ts';
import { pluginFiles } from './plugin-files.ts';
import { RuntimeHost } from './runtime-host.ts';

/** Interval between passes without an event. inotify misses a new directory and a link's target. */
const POLL_MS = 5_000;
/** Minimum interval between passes, in case another program keeps undoing their work. */
const PAUSE_MS = 100;
const BIN_DIR = flag(
  '--bin-dir <path>',
  "Directory of the runtime's plugins",
  nonEmpty,
  '/opt/cni/bin',
);

const INSTALL_FLAGS = [
  BIN_DIR,
  flag(
    '--chain <path>',
    'Append weft-cni to the first network configuration in this directory, such as /etc/cni/net.d',
    nonEmpty,
  ),
  flag('--socket <path>', "Agent's socket on the host, for the entry of --chain", nonEmpty),
  flag('--watch', 'Keep running, and restore the entry of --chain whenever it is missing'),
  flag(
    '--host-pid <pid>',
    "If this command runs in a container: PID of a process of the host, through which it tests the plugin and the runtime's directories",
    integer(1),
  ),
  flag(
    '--trust-bin-dir',
    "Apply --chain even if the configuration's other plugins are not in --bin-dir, as with a runtime that has several directories",
  ),
  flag('--status-file <path>', 'File that holds the last result of --watch', nonEmpty),
];
type InstallOptions = Parsed<typeof INSTALL_FLAGS>;

const UNINSTALL_FLAGS = [
  BIN_DIR,
  flag('--chain <path>', 'Remove weft-cni from the configurations in this directory', nonEmpty),
  flag('--keep-plugin', 'Remove only the entry of --chain'),
];
type UninstallOptions = Parsed<typeof UNINSTALL_FLAGS>;

export function fillCni(cni: WeftCommand, { terminal }: Cli): void {
  cni
    .command('install')
    .description('Install a copy of weft-cni that needs no Node on the host')
    .addFlags(INSTALL_FLAGS)
    .action((options: InstallOptions) => install(terminal, options).catch(rethrow('install')));
  cni
    .command('uninstall')
    .description('Remove the copy of weft-cni')
    .addFlags(UNINSTALL_FLAGS)
    .action((options: UninstallOptions) =>
      uninstall(terminal, options).catch(rethrow('uninstall')),
    );
}

async function install(terminal: Terminal, options: InstallOptions): Promise<void> {
  const { chain, socket, hostPid, statusFile, watch = false, trustBinDir = false } = options;
  requireChain(options, {
    '--socket': socket,
    '--watch': watch,
    '--host-pid': hostPid,
    '--trust-bin-dir': trustBinDir,
  });
  if (statusFile !== undefined && !watch) {
    throw usageError('Cannot use --status-file alone: expected --watch as well');
  }
  if (socket?.startsWith('/') === false) {
    throw usageError(`Cannot use --socket ${JSON.stringify(socket)}: expected an absolute path`);
  }
  const binDir = resolve(terminal.directory, options.binDir);
  const copy = () => copyPlugin(terminal, binDir);
  if (chain === undefined) return void (await copy());
  const confDir = resolve(terminal.directory, chain);
  const entry = { type: PLUGIN_NAME, socket, capabilities: { [ANNOTATIONS_CAPABILITY]: true } };
  const keeper = new ChainKeeper(
    { host: new RuntimeHost(hostPid), copy, nowMs: () => terminal.nowMs() },
    { binDir, confDir, entry, trustsBinDir: trustBinDir },
  );
  const append = async (isQuiet: boolean): Promise<string> =>
    `Chained ${PLUGIN_NAME} in ${await keeper.pass(isQuiet)}\n`;
  if (!watch) return terminal.write(await append(true));
  let last = '';
  await followDirectory(confDir, async (isQuiet) => {
    const line = await append(isQuiet).catch((error: unknown) => {
      if (!(error instanceof InstallError) && !isSystemError(error)) throw error;
      return `${error.message}; waiting for a change\n`;
    });
    await removeUnusedCopies(binDir, terminal.epochMs());
    if (line === last) return;
    if (statusFile !== undefined) {
      await publishFile(resolve(terminal.directory, statusFile), line, { mode: 0o644 });
    }
    terminal.write(line);
    last = line;
  });
}

/** Returns the plugin's CNI versions. A failure also ends `--watch`: each attempt reads all of Node. */
async function copyPlugin(terminal: Terminal, binDir: string): Promise<readonly string[]> {
  try {
    await removeUnusedCopies(binDir, terminal.epochMs());
    const versions = await installPlugin(binDir, pluginFiles(), terminal.epochMs());
    terminal.write(`Installed ${join(binDir, PLUGIN_NAME)}\n`);
    return versions;
  } catch (error) {
    if (error instanceof InstallError) throw refused(error.message, { cause: error });
    return rethrow('install')(error);
  }
}

async function uninstall(terminal: Terminal, options: UninstallOptions): Promise<void> {
  const { chain, keepPlugin } = options;
  requireChain(options, { '--keep-plugin': keepPlugin });
  // The entries go first, so that no configuration names a missing plugin.
  const paths = chain === undefined ? [] : await unchainPlugin(resolve(terminal.directory, chain));
  for (const path of paths) terminal.write(`Unchained ${PLUGIN_NAME} in ${path}\n`);
  const binDir = resolve(terminal.directory, options.binDir);
  if (keepPlugin !== true && (await uninstallPlugin(binDir))) {
    terminal.write(`Removed ${join(binDir, PLUGIN_NAME)}\n`);
  }
}

/** Refuses flags that have no effect without `--chain`. */
function requireChain({ chain }: InstallOptions, flags: Readonly<Record<string, unknown>>): void {
  const given = Object.keys(flags).find((name) => flags[name]);
  if (chain === undefined && given !== undefined) {
    throw usageError(`Cannot use ${given} alone: expected --chain as well`);
  }
}

/** Returns a handler that turns the failure of a system call into a message for the user. */
function rethrow(action: string): (error: unknown) => never {
  return (error) => {
    if (!isSystemError(error)) throw error;
    throw refused(`Cannot ${action} ${PLUGIN_NAME}: ${error.message}`, { cause: error });
  };
}

function isSystemError(error: unknown): error is NodeJS.ErrnoException {
  return error instanceof Error && 'syscall' in error;
}

/**
 * Calls `pass` at once and after every change in a directory, until SIGTERM or SIGINT arrives.
 * `isQuiet` is false after a change.
 */
async function followDirectory(
  directory: string,
  pass: (isQuiet: boolean) => Promise<void>,
): Promise<void> {
  let isStopped = false;
  let changed = new AbortController();
  const stop = (): void => {
    isStopped = true;
    changed.abort();
  };
  process.on('SIGTERM', stop).on('SIGINT', stop);
  try {
    while (!isStopped) {
      const isQuiet = !changed.signal.aborted;
      changed = new AbortController();
      const watcher = tryWatch(directory, () => changed.abort());
      try {
        await pass(isQuiet);
        await delay(PAUSE_MS);
        await delay(POLL_MS, undefined, { signal: changed.signal }).catch(() => {});
      } finally {
        watcher?.close();
      }
    }
  } finally {
    process.off('SIGTERM', stop).off('SIGINT', stop);
  }
}

function tryWatch(directory: string, onChange: () => void): FSWatcher | undefined {
  try {
    return watch(directory, onChange).on('error', onChange);
  } catch {
    return undefined; // The directory does not exist yet, or the host has no free inotify watch.
  }
}
