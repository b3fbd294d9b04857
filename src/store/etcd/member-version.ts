import { createReadStream } from 'node:fs';
import { join } from 'node:path';
import * as z from 'zod';
import type { Log } from '../../core/capabilities.ts';
import { tolerateDamage } from '../../io/file-error.ts';
import { readJsonFile, writeJsonFile } from '../../io/json-file.ts';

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

/** Oldest minor version that has learners, and all flags of a member. */
const MINOR_MIN = 4;
/** Minor version in the package weft-etcd. */
const PACKAGED_MINOR = 5;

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
  const given = `etcd ${formatVersion(installed)} is installed`;
  if (installed.minor < data.minor) {
    return `${given}, and version ${formatVersion(data)} wrote the data: install etcd 3.${data.minor}`;
  }
  if (installed.minor > oldest + 1) {
    return `${given}, and the cluster has version 3.${oldest}: install etcd 3.${oldest + 1} on all managers first`;
  }
  const isUnfit = data.minor === 5 && (data.patch ?? 0) < PATCH_BEFORE_3_6;
  if (installed.minor !== 6 || !isUnfit) return undefined;
  return `${given}, and version ${formatVersion(data)} wrote the data: install etcd 3.5.${PATCH_BEFORE_3_6} or a later 3.5 on all managers first`;
}

/**
 * Returns the reason why none of a host's programs may run a new member. A member must not be older
 * than its cluster, and at most one minor version newer.
 *
 * @param installed - Version of each program. Undefined stands for a program that prints none.
 */
export function refuseNewMember(
  installed: readonly (EtcdVersion | undefined)[],
  cluster: EtcdVersion | undefined,
): string | undefined {
  // A cluster has the version 3.0 until its members have agreed on one.
  const known = cluster !== undefined && cluster.minor >= MINOR_MIN ? cluster.minor : undefined;
  const [min, max] = known === undefined ? [MINOR_MIN, Infinity] : [known, known + 1];
  if (installed.some((one) => one && one.minor >= min && one.minor <= max)) return undefined;
  const names = installed.map((one) => (one ? formatVersion(one) : 'without a version'));
  const given = names.length === 0 ? 'no etcd' : `etcd ${names.join(' and ')}`;
  const advice =
    min <= PACKAGED_MINOR && PACKAGED_MINOR <= max ? ': install the package weft-etcd' : '';
  const expected =
    known === undefined
      ? `3.${min} or newer, as in the package weft-etcd`
      : `3.${min} or 3.${max}, because the cluster has version 3.${min}${advice}`;
  return `${given} ${names.length > 1 ? 'are' : 'is'} installed, expected ${expected}`;
}

export function formatVersion({ minor, patch }: EtcdVersion): string {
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
  async refusal(
    installed: EtcdVersion | undefined,
    running?: EtcdVersion,
  ): Promise<string | undefined> {
    const noted = running ?? (await this.#read());
    if (installed === undefined || installed.minor === noted?.minor) return undefined;
    const cluster = await clusterVersionIn(this.#database);
    const data = noted ?? cluster;
    return data && refuseVersion(installed, { data, cluster });
  }

  /** Saves the last version that opened the member's data, if it is known. */
  async note(version: EtcdVersion | undefined): Promise<void> {
    if (version === undefined) return;
    await writeJsonFile(this.#note, { version: `3.${version.minor}.${version.patch ?? 0}` });
  }

  /** Checks whether a version is saved. A member of an older agent has none. */
  async isNoted(): Promise<boolean> {
    return (await this.#read()) !== undefined;
  }

  async #read(): Promise<EtcdVersion | undefined> {
    const saved = await readJsonFile(this.#note).catch((error) => tolerateDamage(this.#log, error));
    const found = noteSchema.safeParse(saved);
    return found.success ? parseVersion(found.data.version) : undefined;
  }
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
