import { LocalApiError } from './local-api-error.ts';

export interface Named {
  readonly id: string;
  readonly name: string;
  readonly aliases?: readonly string[];
  /** True for an object that only waits for its end. A new one may already have its name. */
  readonly removed?: boolean;
}

/** Names a task `web.1`, with its full name (`web.1.<id>`) as an alias. */
export function namedTask({ id, name }: Named): Named {
  return {
    id,
    name: name.endsWith(`.${id}`) ? name.slice(0, -id.length - 1) : name,
    aliases: [name],
  };
}

const NAMES_MAX = 10;

/**
 * Finds the object that `reference` identifies by name, alias, ID or unique ID prefix. A removed
 * object yields to the others.
 *
 * @param these - Plural noun for the searched objects, used in error messages.
 * @throws {LocalApiError} if no object or several objects match; the message lists them
 */
export function findNamed<Item extends Named>(
  these: string,
  reference: string,
  candidates: readonly Item[],
): Item {
  const exact = candidates.filter(({ id, name, aliases = [] }) =>
    [id, name, ...aliases].includes(reference),
  );
  const found =
    exact.length > 0 || reference === ''
      ? exact
      : candidates.filter(({ id }) => id.startsWith(reference));
  const current = found.filter(({ removed }) => removed !== true);
  const [first, ...more] = current.length > 0 ? current : found;
  if (first !== undefined && more.length === 0) return first;
  const quoted = JSON.stringify(reference);
  if (first !== undefined) {
    const ids = list(found.map(({ id, name }) => `${id} (${name})`));
    throw new LocalApiError(400, `Cannot identify ${quoted} among the ${these}: it may be ${ids}`);
  }
  const names = candidates.map(({ name }) => name);
  const expected = names.length === 0 ? 'there are none' : `expected ${list(names)}`;
  throw new LocalApiError(404, `Cannot find ${quoted} among the ${these}: ${expected}`);
}

function list(names: readonly string[]): string {
  const shown = names.slice(0, NAMES_MAX);
  const hidden = names.length - shown.length;
  if (hidden > 0) return `${shown.join(', ')} or one of ${hidden} more`;
  return [shown.slice(0, -1).join(', '), shown.at(-1)].filter(Boolean).join(' or ');
}

/** Port of a task on the virtual switch, identified by the task's ID and short name (`web.1`). */
export interface NamedPort extends Named {
  readonly portId: number;
  readonly networkId: string;
  readonly address: string;
}
