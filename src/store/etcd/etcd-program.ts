// Finds the installed etcd programs, and chooses the one that runs a member.
import { mkdir, rm, stat, writeFile } from 'node:fs/promises';
import { dirname, join } from 'node:path';
import { ignoreMissing } from '../../io/file-error.ts';
import { findExecutable, runCommand, SYSTEM_PATH } from '../../io/process.ts';
import { MemberError } from './member-error.ts';
import { type EtcdVersion, parseVersion, refuseNewMember } from './member-version.ts';

/** Origin of an etcd: the package `weft-etcd`, or the host's own program in {@link SYSTEM_PATH}. */
type Origin = 'packaged' | 'system';
/** Path or name of each origin's program. */
export type EtcdPlaces = Readonly<Record<Origin, string>>;

export interface EtcdProgram {
  readonly origin: Origin;
  readonly path: string;
  /** Undefined if the program prints no version of etcd 3. */
  readonly version: EtcdVersion | undefined;
}

export const ETCD_PLACES: EtcdPlaces = { packaged: '/usr/libexec/weft-etcd/etcd', system: 'etcd' };

/** Lists this host's programs, in the order in which a new member prefers them. */
export async function installedPrograms(places = ETCD_PLACES): Promise<EtcdProgram[]> {
  const found = await Promise.all([find('packaged', places), find('system', places)]);
  return found.filter((program) => program !== undefined);
}

/**
 * Chooses the program of a member without data.
 *
 * @param cluster - Version of the etcd cluster that the member joins, if that is known.
 * @throws {MemberError} ETCD_MISSING or ETCD_UNFIT
 */
export async function programForNewMember(
  cluster?: EtcdVersion,
  places = ETCD_PLACES,
): Promise<EtcdProgram> {
  const programs = await installedPrograms(places);
  const fit = programs.find(({ version }) => refuseNewMember([version], cluster) === undefined);
  if (fit !== undefined) return fit;
  const versions = programs.map(({ version }) => version);
  const reason = programs.length === 0 ? undefined : refuseNewMember(versions, cluster);
  throw new MemberError(reason ? { code: 'ETCD_UNFIT', reason } : { code: 'ETCD_MISSING' });
}

/** Record of the program that runs a member, so that the installation of another changes nothing. */
export class MemberProgram {
  /** Empty file. A member without it runs the host's own etcd, as all members of older agents do. */
  readonly #mark: string;
  readonly #places: EtcdPlaces;

  /** `directory` holds the member's files. */
  constructor(directory: string, places = ETCD_PLACES) {
    this.#mark = join(directory, 'packaged');
    this.#places = places;
  }

  /** Returns the member's program. Only if that was removed, returns the other one, if any. */
  async find(): Promise<EtcdProgram | undefined> {
    const own = await this.#origin();
    const other = own === 'packaged' ? 'system' : 'packaged';
    return (await find(own, this.#places)) ?? (await find(other, this.#places));
  }

  /** Makes `program` the member's own. Returns true if it had another origin before. */
  async keep({ origin }: EtcdProgram): Promise<boolean> {
    if (origin === (await this.#origin())) return false;
    await mkdir(dirname(this.#mark), { recursive: true, mode: 0o700 });
    if (origin === 'packaged') await writeFile(this.#mark, '', { flush: true, mode: 0o600 });
    else await rm(this.#mark);
    return true;
  }

  async #origin(): Promise<Origin> {
    return (await stat(this.#mark).catch(ignoreMissing)) === undefined ? 'system' : 'packaged';
  }
}

async function find(origin: Origin, places: EtcdPlaces): Promise<EtcdProgram | undefined> {
  const program = await findExecutable(places[origin], SYSTEM_PATH, '/');
  if (!program.found) return undefined;
  const { path } = program;
  const text = await runCommand([path, '--version']).catch(() => '');
  return { origin, path, version: parseVersion(text) };
}
