import { isDeepStrictEqual } from 'node:util';
import { HttpError } from '../../io/http/http-client.ts';
import { dockerRefusalOf } from '../../protocol/docker/docker-refusals.ts';
import { CliError } from './cli-error.ts';

/** Attempts despite version conflicts. Each conflict means that another update succeeded. */
const ATTEMPTS_MAX = 20;

/** API object with a version for optimistic locking. */
export interface Updatable {
  readonly Version?: { readonly Index?: number };
  readonly Spec?: unknown;
  readonly PreviousSpec?: unknown;
}

export interface Update<T extends Updatable, Result> {
  /** Name of the API object in error messages, such as `service web`. */
  readonly subject: string;
  /** Rereads the object by ID, because its name may now belong to another object. */
  readonly read: () => Promise<T>;
  /** Sends the update to the API, with the version index of `current` for optimistic locking. */
  readonly write: (current: T) => Promise<Result>;
}

/**
 * Updates an API object with optimistic locking. Retries after a version conflict unless `Spec` or
 * `PreviousSpec` has changed, because a mere status change also increments the version.
 *
 * @throws {CliError} CONFLICT if another client has changed a spec
 */
export async function writeIfSameSpec<T extends Updatable, Result>(
  seen: T,
  { subject, read, write }: Update<T, Result>,
): Promise<Result> {
  let current = seen;
  for (let attempt = 1; ; attempt += 1) {
    try {
      return await write(current);
    } catch (error) {
      if (!isOutOfSequence(error)) throw error;
      current = await read();
      if (attempt < ATTEMPTS_MAX && hasSameSpecs(seen, current)) continue;
      throw conflict(subject, error);
    }
  }
}

/** Callbacks that read an API object, change some fields of its spec, and write the spec back. */
export interface Change<T extends Updatable, Spec, Result> {
  /** Rereads the API object by ID after a conflict with another client's update. */
  readonly read: () => Promise<T>;
  /** Returns the spec of the API object `current` with the user's change applied. */
  readonly apply: (current: T) => Spec | Promise<Spec>;
  /** Sends the changed spec to the API through {@link writeIfSameSpec}. */
  readonly write: (current: T, spec: Spec) => Promise<Result>;
}

/**
 * Changes a spec, and reapplies the change if another client was first. Throws CONFLICT if that
 * would overwrite a value that the other client set.
 */
export async function changeSpec<T extends Updatable, Spec, Result>(
  seen: T,
  { read, apply, write }: Change<T, Spec, Result>,
): Promise<Result> {
  let current = seen;
  let spec = await apply(seen);
  for (let attempt = 1; ; attempt += 1) {
    try {
      return await write(current, spec);
    } catch (error) {
      const isConflict = error instanceof CliError && error.detail.code === 'CONFLICT';
      if (!isConflict || attempt === ATTEMPTS_MAX) throw error;
      current = await read();
      spec = await apply(current);
      if (overwrites(seen.Spec, current.Spec, spec)) throw error;
    }
  }
}

function conflict(subject: string, cause: unknown): CliError {
  const message = `Cannot update ${subject}: it was changed meanwhile, check it and run the command again`;
  return new CliError({ code: 'CONFLICT' }, message, { cause });
}

function isOutOfSequence(error: unknown): boolean {
  return error instanceof HttpError && dockerRefusalOf(error.message) === 'OUT_OF_SEQUENCE';
}

function hasSameSpecs(a: Updatable, b: Updatable): boolean {
  return isDeepStrictEqual([a.Spec, a.PreviousSpec], [b.Spec, b.PreviousSpec]);
}

/** Checks whether writing `ours` would drop a value that `theirs` added to `base`. */
function overwrites(base: unknown, theirs: unknown, ours: unknown): boolean {
  const known = new Set([...leavesOf(base, ''), ...leavesOf(ours, '')]);
  return leavesOf(theirs, '').some((leaf) => !known.has(leaf));
}

/** Flattens a spec into `path=value` strings. Paths omit array indexes, so order is ignored. */
function leavesOf(value: unknown, path: string): string[] {
  if (typeof value !== 'object' || value === null) return [`${path}=${JSON.stringify(value)}`];
  if (Array.isArray(value)) return value.map((item) => JSON.stringify(leavesOf(item, path).sort()));
  return Object.entries(value).flatMap(([key, item]) => leavesOf(item, `${path}/${key}`));
}
