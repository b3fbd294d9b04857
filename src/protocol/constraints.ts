import { ipBits, widthOf } from '../core/net/cidr.ts';
import { type Ip, isIpv6, parseIp } from '../core/net/ip.ts';

/** Attributes of a node that placement constraints can test. */
export interface NodeAttributes {
  readonly id: string;
  readonly role: string;
  readonly advertiseAddress: string;
  readonly labels: Readonly<Record<string, string>>;
  readonly description: {
    readonly hostname: string;
    readonly labels?: Readonly<Record<string, string>> | undefined;
    readonly platform: { readonly os: string; readonly architecture: string };
  };
}

interface Placement {
  readonly Constraints?: readonly string[];
}

/** One placement constraint, such as `node.labels.disk==ssd`. */
export interface Constraint {
  readonly attribute: string;
  readonly equal: boolean;
  readonly value: string;
}

const CONSTRAINT_LENGTH_MAX = 512;
const OPERATOR_LENGTH = 2;
const ATTRIBUTE_PATTERN = /^[a-z_][a-z0-9\-_.]+$/i;
/** swarmkit reserves all other characters for future operators (`manager/constraint`). */
const VALUE_PATTERN = /^[a-z0-9:\-_\s.*()?+[\]\\^$|/]+$/i;
const ATTRIBUTES = [
  'node.id',
  'node.hostname',
  'node.ip',
  'node.role',
  'node.platform.os',
  'node.platform.arch',
] as const;
const LABEL_PREFIXES = ['node.labels.', 'engine.labels.'] as const;

/** Parses a constraint (swarmkit `manager/constraint`). Returns undefined if it is invalid. */
export function parseConstraint(text: string): Constraint | undefined {
  const parts = split(text);
  return parts === undefined || problemOf(parts) !== undefined ? undefined : parts;
}

export interface ConstraintProblem {
  /** Error message that swarmkit returns for this invalid placement constraint. */
  readonly words: string;
  /** Description of the valid input, such as "expected an address". */
  readonly expected: string;
}

/** Returns undefined if `text` is a valid constraint. */
export function constraintProblem(text: string): ConstraintProblem | undefined {
  const parts = split(text);
  if (parts !== undefined) return problemOf(parts);
  return {
    words: 'constraint expected one operator from ==, !=',
    expected: `expected a text such as node.role==worker, of ${CONSTRAINT_LENGTH_MAX} characters at most,`,
  };
}

function split(text: string): Constraint | undefined {
  if (text.length > CONSTRAINT_LENGTH_MAX) return undefined;
  const at = text.search(/==|!=/);
  if (at < 0) return undefined;
  const attribute = text.slice(0, at).trim();
  const value = text.slice(at + OPERATOR_LENGTH).trim();
  return { attribute, equal: text[at] === '=', value };
}

function problemOf({ attribute, value }: Constraint): ConstraintProblem | undefined {
  const known =
    ATTRIBUTES.some((name) => name === attribute.toLowerCase()) ||
    LABEL_PREFIXES.some((prefix) => hasPrefix(attribute, prefix) && attribute !== prefix);
  if (!ATTRIBUTE_PATTERN.test(attribute) || !known) {
    return {
      words: `key '${attribute}' is invalid`,
      expected: `expected ${ATTRIBUTES.join(', ')}, node.labels.<name> or engine.labels.<name>`,
    };
  }
  const words = `value '${value}' is invalid`;
  if (!VALUE_PATTERN.test(value)) {
    return { words, expected: 'expected letters, digits and common punctuation' };
  }
  if (attribute.toLowerCase() === 'node.ip' && parseBlock(value) === undefined) {
    return { words, expected: 'expected an address, or a block such as 192.0.2.0/24,' };
  }
  return undefined;
}

function hasPrefix(attribute: string, prefix: string): boolean {
  return attribute.length > prefix.length && attribute.toLowerCase().startsWith(prefix);
}

/** Cache: a `Placement` is immutable, and the scheduler checks it many times. */
const PARSED = new WeakMap<Placement, readonly Constraint[]>();

export function meetsPlacement(node: NodeAttributes, placement: Placement | undefined): boolean {
  if (placement?.Constraints === undefined) return true;
  let constraints = PARSED.get(placement);
  if (constraints === undefined) {
    constraints = placement.Constraints.flatMap((text) => parseConstraint(text) ?? []);
    PARSED.set(placement, constraints);
  }
  return meetsConstraints(node, constraints);
}

/** Checks whether `node` meets all `constraints`. The comparison of values ignores case. */
export function meetsConstraints(
  node: NodeAttributes,
  constraints: readonly Constraint[],
): boolean {
  return constraints.every(({ attribute, equal, value }) => {
    if (attribute.toLowerCase() === 'node.ip') return isInBlock(node, value) === equal;
    const actual = attributeOf(node, attribute) ?? '';
    return (actual.toLowerCase() === value.toLowerCase()) === equal;
  });
}

/** Returns an attribute such as `node.labels.zone`. Only label names are case-sensitive. */
export function attributeOf(node: NodeAttributes, attribute: string): string | undefined {
  if (hasPrefix(attribute, 'node.labels.')) return label(node.labels, attribute, 'node.labels.');
  if (hasPrefix(attribute, 'engine.labels.')) {
    return label(node.description.labels ?? {}, attribute, 'engine.labels.');
  }
  switch (attribute.toLowerCase()) {
    case 'node.id':
      return node.id;
    case 'node.hostname':
      return node.description.hostname;
    case 'node.role':
      return node.role;
    case 'node.platform.os':
      return node.description.platform.os;
    default:
      return node.description.platform.architecture;
  }
}

function label(
  labels: Readonly<Record<string, string>>,
  attribute: string,
  prefix: string,
): string | undefined {
  const name = attribute.slice(prefix.length);
  return Object.hasOwn(labels, name) ? labels[name] : undefined;
}

interface Block {
  readonly base: Ip;
  readonly hostBits: bigint;
}

/** Parses an IP address or CIDR block. Like Go, accepts a block with host bits set. */
function parseBlock(text: string): Block | undefined {
  const [, address = '', prefix] = /^([^/]*)(?:\/(\d{1,3}))?$/.exec(text) ?? [];
  try {
    const base = parseIp(address);
    const width = widthOf(base);
    const prefixBits = prefix === undefined ? width : Number(prefix);
    return prefixBits > width ? undefined : { base, hostBits: BigInt(width - prefixBits) };
  } catch {
    return undefined; // The caller reports the invalid IP address.
  }
}

function isInBlock(node: NodeAttributes, value: string): boolean {
  const block = parseBlock(value);
  if (block === undefined) return false;
  const address = parseIp(node.advertiseAddress);
  return (
    isIpv6(address) === isIpv6(block.base) &&
    ipBits(address) >> block.hostBits === ipBits(block.base) >> block.hostBits
  );
}
