import { createReadStream } from 'node:fs';
import { join } from 'node:path';
import * as z from 'zod';
import type { Log } from '../../core/capabilities.ts';
import { tolerateDamage } from '../../io/file-error.ts';
import { readJsonFile, writeJsonFile } from '../../io/json-file.ts';
import { findExecutable, runCommand, SYSTEM_PATH } from '../../io/process.ts';

/** A version of etcd. The major version has been 3 since 2016. */
export interface EtcdVersion {
  readonly minor: number;
  /** Undefined for etcd's cluster version, which has no patch level. */
  readonly patch: number | undefined;
}

/** Versions that determine whether an etcd binary may open a member's data. */
export interface MemberVersions {
  /** Version of the etcd binary that last wrote the member's data. */
  readonly data: EtcdVersion;
  /** Cluster version in the member's data: the lowest version among all members. */
  readonly cluster: EtcdVersion | undefined;
}

/**
 * Minimum patch level of etcd 3.5 for an upgrade to 3.6. With data from an older patch level,
 * promoted members revert to learners and removed members reappear.
 */
const PATCH_BEFORE_3_6 = 26;

/** Key and value of the cluster version in the bucket `cluster` of etcd's bbolt database. */
const CLUSTER_VERSION = /clusterVersion3\.(\d+)\.\d/g;
/** Overlap between chunks of the database, so that a version that spans two is found. */
const OVERLAP_CHARS = 32;

const noteSchema = z.object({ version: z.string() });

/** Parses the first etcd 3 version in a text, such as "3.5.26". */
export function parseVersion(text: string): EtcdVersion | undefined {
  const found = /\b3\.(\d+)\.(\d+)/.exec(text);
  return found === null ? undefined : { minor: Number(found[1]), patch: Number(found[2]) };
}

/** Returns the reason why `installed` must not open the data, with the version to install. */
export function refuseVersion(
  installed: EtcdVersion,
  { data, cluster = data }: MemberVersions,
): string | undefined {
  const oldest = Math.min(data.minor, cluster.minor);
  const given = `etcd ${format(installed)} is installed`;
  if (installed.minor < data.minor) {
    return `${given}, and version ${format(data)} wrote the data: install etcd 3.${data.minor}`;
  }
  if (installed.minor > oldest + 1) {
    return `${given}, and the cluster has version 3.${oldest}: install etcd 3.${oldest + 1} on all managers first`;
  }
  const isUnfit = data.minor === 5 && (data.patch ?? 0) < PATCH_BEFORE_3_6;
  if (installed.minor !== 6 || !isUnfit) return undefined;
  return `${given}, and version ${format(data)} wrote the data: install etcd 3.5.${PATCH_BEFORE_3_6} or a later 3.5 on all managers first`;
}

function format({ minor, patch }: EtcdVersion): string {
  return `3.${minor}.${patch ?? 'x'}`;
}

/** Record of the etcd version that wrote a member's data, to compare with the installed one. */
export class MemberVersion {
  readonly #note: string;
  readonly #database: string;
  readonly #log: Log;

  /** `directory` holds the member's files, and `dataDirectory` is etcd's `--data-dir`. */
  constructor(directory: string, dataDirectory: string, log: Log) {
    this.#log = log;
    this.#note = join(directory, 'version');
    this.#database = join(dataDirectory, 'member', 'snap', 'db');
  }

  /** Applies {@link refuseVersion} to the installed etcd. `running` is that of a live process. */
  async refusal(running?: EtcdVersion): Promise<string | undefined> {
    const installed = await installedVersion();
    const noted = running ?? (await this.#read());
    if (installed === undefined || installed.minor === noted?.minor) return undefined;
    const cluster = await clusterVersionIn(this.#database);
    const data = noted ?? cluster;
    return data && refuseVersion(installed, { data, cluster });
  }

  /** Saves the installed etcd version as the last version that opened the member's data. */
  async note(): Promise<void> {
    const version = await installedVersion();
    if (version !== undefined) await this.#write(version);
  }

  /** Saves the installed version if none is saved, as for a member of an older agent. */
  async noteFirst(): Promise<void> {
    if ((await this.#read()) === undefined) await this.note();
  }

  async #write({ minor, patch = 0 }: EtcdVersion): Promise<void> {
    await writeJsonFile(this.#note, { version: `3.${minor}.${patch}` });
  }

  async #read(): Promise<EtcdVersion | undefined> {
    const saved = await readJsonFile(this.#note).catch((error) => tolerateDamage(this.#log, error));
    const found = noteSchema.safeParse(saved);
    return found.success ? parseVersion(found.data.version) : undefined;
  }
}

/** Runs `etcd --version`. Returns undefined if etcd is missing or prints no version. */
async function installedVersion(): Promise<EtcdVersion | undefined> {
  const etcd = await findExecutable('etcd', SYSTEM_PATH, '/');
  if (!etcd.found) return undefined;
  return parseVersion(await runCommand([etcd.path, '--version']).catch(() => ''));
}

/**
 * Reads etcd's cluster version directly from its bbolt database file. Returns the highest version
 * found, because free pages may contain older versions.
 */
export async function clusterVersionIn(path: string): Promise<EtcdVersion | undefined> {
  let minor = -1;
  let rest = '';
  try {
    for await (const chunk of createReadStream(path, 'latin1')) {
      const text = rest + String(chunk);
      for (const [, found] of text.matchAll(CLUSTER_VERSION))
        minor = Math.max(minor, Number(found));
      rest = text.slice(-OVERLAP_CHARS);
    }
  } catch {
    // An etcd member that never ran has no database file.
  }
  return minor < 0 ? undefined : { minor, patch: undefined };
}
