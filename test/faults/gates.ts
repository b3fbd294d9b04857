// Defines the routes that a fault run protects, their protections, and their visitors.

/** A gate is a host name of its own, or a prefix beside the service's open route. */
export const GATES = ['host', 'prefix'] as const;
export type Gate = (typeof GATES)[number];

/** Passwords of {@link USER}. Each is in a secret of the same name. */
export const PASSWORDS = ['first', 'second'] as const;
export const USER = 'staff';
type Password = (typeof PASSWORDS)[number];

const PREFIX = '/admin';
/** Paths that a task may take for {@link PREFIX}, but that match the open route. */
const SPELLINGS = ['/%61dmin', '/Admin', '//admin', '/admin;a', '/./admin', '/open/../admin'];

/** Options of a gate. Without any, it is open. */
export interface Protection {
  /** Present if `from` lists one of the outside host's addresses. */
  readonly hasList?: true;
  readonly password?: Password;
}

export const PROTECTIONS: readonly Protection[] = [
  {},
  { hasList: true },
  ...PASSWORDS.flatMap((password): Protection[] => [{ password }, { hasList: true, password }]),
];

/** Sender of the requests on one connection to a gate. */
export interface Visitor {
  readonly isListed: boolean;
  readonly password?: Password | undefined;
  readonly path: string;
}

export function isOpen({ hasList, password }: Protection): boolean {
  return hasList === undefined && password === undefined;
}

export function admits(protection: Protection, visitor: Visitor): boolean {
  if (isOpen(protection)) return true;
  const { hasList, password = visitor.password } = protection;
  const mayEnter = (!hasList || visitor.isListed) && password === visitor.password;
  return mayEnter && !SPELLINGS.includes(visitor.path);
}

/** Returns the place of a gate, for the host name of its service's open route. */
export function placeOf(gate: Gate, hostName: string): { hostName: string; prefix: string } {
  return gate === 'host'
    ? { hostName: `private.${hostName}`, prefix: '' }
    : { hostName, prefix: PREFIX };
}

export function anyVisitor(gate: Gate): Visitor {
  const anyOf = <Item>(items: readonly Item[]) => items[Math.floor(Math.random() * items.length)]!;
  const path = gate === 'prefix' && Math.random() < 1 / 3 ? anyOf(SPELLINGS) : PREFIX;
  return {
    isListed: Math.random() < 2 / 3,
    password: anyOf([undefined, ...PASSWORDS]),
    path,
  };
}
