// Chains weft-cni after a cluster's own network plugin. Runtimes use the first file, by name, of
// their configuration directory.

import { readdir, realpath, rm, stat } from 'node:fs/promises';
import { join } from 'node:path';
import { ignoreMissing } from '../../../io/file-error.ts';
import { InstallError } from './install-error.ts';
import { entryIndex, parseList, toList, withEntry, withoutEntry } from './plugin-list.ts';
import { publishFile, readText } from './publish-file.ts';

/** Pattern of the extensions that containerd and CRI-O read. */
const EXTENSION = /\.(?:conf|conflist|json)$/;
/**
 * Suffix of the list that weft derives from the file of a single plugin. A hyphen sorts before a
 * period, so runtimes prefer the list to its source.
 */
const DERIVED_SUFFIX = '-chained-weft.conflist';

export interface ChainOptions {
  /** Entry to append to `plugins`. */
  readonly entry: object;
  /** CNI versions that the plugin supports. */
  readonly versions: readonly string[];
  /** True to accept an entry with other settings, which a newer installer may have written. */
  readonly keepsOtherEntry: boolean;
}

/**
 * Adds weft's entry to the configuration that the runtime uses, removes it from all others, and
 * writes only what differs. Returns the list's path. Throws an {@link InstallError} if there is no
 * configuration that weft can follow.
 */
export async function chainPlugin(directory: string, options: ChainOptions): Promise<string> {
  const source = (await configurations(directory)).find((path) => !path.endsWith(DERIVED_SUFFIX));
  const target = source && (isList(source) ? source : source.replace(EXTENSION, DERIVED_SUFFIX));
  if (source === undefined || target === undefined) {
    await unchainPlugin(directory);
    throw new InstallError(
      `Cannot chain weft-cni in ${directory}: expected the network configuration of another plugin`,
    );
  }
  try {
    await writeChain(source, target, options);
  } catch (error) {
    if (!(error instanceof InstallError)) throw error;
    throw new InstallError(`Cannot chain weft-cni to ${source}: ${error.message}`, {
      cause: error,
    });
  }
  await unchainPlugin(directory, target);
  return target;
}

/** Removes weft's entries and derived lists, except in `except`. Returns the affected paths. */
export async function unchainPlugin(directory: string, except?: string): Promise<string[]> {
  const changed: string[] = []; // The array is BOUNDED by the files of the directory.
  const kept = except && (await realpath(except).catch(ignoreMissing));
  for (const path of (await configurations(directory)).filter(isList)) {
    const text = await readText(path);
    if (text === undefined || (await realpath(path)) === kept) continue;
    if (path.endsWith(DERIVED_SUFFIX)) await rm(path, { force: true });
    else if (isChained(text)) await rewrite(path, text, withoutEntry(text));
    else continue;
    changed.push(path);
  }
  return changed;
}

async function writeChain(source: string, target: string, options: ChainOptions): Promise<void> {
  const text = await readText(source);
  if (text === undefined) throw new InstallError('the file does not exist');
  const base = source === target ? text : toList(text);
  const list = parseList(base);
  if (entryIndex(list) === 0) throw new InstallError('expected another plugin as the first one');
  if (!options.versions.some((version) => version === list.cniVersion)) {
    const expected = options.versions.join(', ');
    throw new InstallError(
      `its cniVersion is ${JSON.stringify(list.cniVersion ?? '')}, expected one of ${expected}`,
    );
  }
  const current = source === target ? text : await readText(target);
  const wanted = withEntry(base, options.entry);
  if (current === wanted) return;
  const hasEntry =
    current !== undefined && isChained(current) && withoutEntry(current) === withoutEntry(wanted);
  if (hasEntry && options.keepsOtherEntry) return;
  if (source === target) await rewrite(source, text, wanted);
  else await publishFile(target, wanted, await permissionsOf(source));
}

/** Changes another program's file, unless that program has just changed the file itself. */
async function rewrite(path: string, replaces: string, content: string): Promise<void> {
  await publishFile(await realpath(path), content, { ...(await permissionsOf(path)), replaces });
}

async function permissionsOf(path: string) {
  const { mode, uid, gid } = await stat(path);
  return { mode: mode & 0o777, owner: { uid, gid } };
}

function isChained(text: string): boolean {
  try {
    return entryIndex(parseList(text)) > 0;
  } catch (error) {
    if (error instanceof InstallError) return false;
    throw error;
  }
}

function isList(path: string): boolean {
  return path.endsWith('.conflist');
}

/** Lists the network configurations of a directory in the order of the runtimes. */
async function configurations(directory: string): Promise<string[]> {
  const entries = (await readdir(directory, { withFileTypes: true }).catch(ignoreMissing)) ?? [];
  return entries
    .filter((entry) => !entry.isDirectory() && EXTENSION.test(entry.name))
    .map(({ name }) => join(directory, name))
    .sort();
}
