// Converts the output of `nft --json list ruleset` (libnftables-json(5)) to the firewall model.

import {
  destinationTypeOf,
  isInSpans,
  type Match,
  type ModelChain,
  type ModelPacket,
  type ModelRule,
  type ModelTable,
  matchesName,
  negate,
  parseSpan,
  type Span,
  type Truth,
  tcpFlagsOf,
  type Verdict,
} from './firewall-model.ts';

type Fields = Readonly<Record<string, unknown>>;
/** Named sets and maps of one table, by `@name`. */
type Sets = ReadonlyMap<string, readonly unknown[]>;

/** Value of a field that the packet lacks, such as the TCP port of a UDP datagram. */
const ABSENT = Symbol('absent');
type Value = string | number | readonly string[] | typeof ABSENT | undefined;

/** Statements that neither test a packet nor end its walk. */
const NEUTRAL = ['counter', 'log', 'mangle', 'notrack', 'set', 'flow', 'ct helper', 'ct timeout'];
const FIELDS: Readonly<Record<string, (packet: ModelPacket) => Value>> = {
  'meta l4proto': ({ protocol }) => protocol,
  'meta nfproto': ({ family }) => (family === 'ip' ? 'ipv4' : 'ipv6'),
  'meta protocol': ({ family }) => family,
  'meta iif': ({ inDevice }) => inDevice,
  'meta iifname': ({ inDevice }) => inDevice,
  'meta oif': ({ outDevice }) => outDevice,
  'meta oifname': ({ outDevice }) => outDevice,
  'meta length': ({ bytes }) => bytes,
  'meta pkttype': () => 'host',
  'ct state': ({ state }) => [state],
  'ct status': ({ isDnat }) => (isDnat ? ['dnat'] : []),
  'fib type daddr': destinationTypeOf,
  'ip saddr': ({ source }) => source,
  'ip daddr': ({ destination }) => destination,
  'ip protocol': ({ protocol }) => protocol,
  'ip length': ({ bytes }) => bytes,
  'ip6 saddr': ({ source }) => source,
  'ip6 daddr': ({ destination }) => destination,
  'ip6 nexthdr': ({ protocol }) => protocol,
  'th sport': ({ sourcePort }) => sourcePort,
  'th dport': ({ port }) => port,
  'th flags': tcpFlagsOf,
};

/** Parses all tables of a ruleset. A match that the model does not know has an unknown result. */
export function nftablesModel(ruleset: unknown): ModelTable[] {
  const entries = arrayOf(fieldsOf(ruleset).nftables).map(fieldsOf);
  const all = (kind: string): Fields[] =>
    entries.filter((entry) => kind in entry).map((entry) => fieldsOf(entry[kind]));
  const [chains, rules, sets] = [all('chain'), all('rule'), [...all('set'), ...all('map')]];
  return all('table').map(({ family, name }) => {
    const isOwn = (one: Fields): boolean => one.family === family && one.table === name;
    const named = new Map(sets.filter(isOwn).map((set) => [`@${set.name}`, arrayOf(set.elem)]));
    const byName = new Map(chains.filter(isOwn).map((one) => [String(one.name), chainOf(one)]));
    for (const rule of rules.filter(isOwn)) {
      const chain = byName.get(String(rule.chain));
      for (const one of rulesOf(rule, named)) chain?.rules.push(one);
    }
    const owner = name === 'firewalld' ? name : undefined;
    return { program: 'nft', family: String(family), table: String(name), owner, chains: byName };
  });
}

function chainOf({ name, type, hook, policy, dev }: Fields): ModelChain {
  const hasDevices = hook === 'ingress' || hook === 'egress';
  return {
    name: String(name),
    hook: type === 'nat' || hook === undefined ? undefined : String(hook),
    // nftables 1.0.6 omits the devices.
    devices: hasDevices && dev !== undefined ? arrayOf(dev).map(String) : undefined,
    dropsByDefault: policy === 'drop',
    rules: [],
  };
}

/** Converts a rule. A verdict map becomes one rule per element. A rule without a verdict vanishes. */
function rulesOf({ handle, expr }: Fields, sets: Sets): ModelRule[] {
  const number = Number(handle);
  const matches: Match[] = [];
  for (const statement of arrayOf(expr).map(fieldsOf)) {
    const verdict = verdictOf(statement);
    if (verdict !== undefined) return [{ number, matches, verdict }];
    if ('vmap' in statement) {
      const { key, data } = fieldsOf(statement.vmap);
      return elementsOf(data, sets).flatMap((element) => {
        const [right, action] = arrayOf(element);
        const verdict = verdictOf(fieldsOf(action));
        const match = matchOf({ op: '==', left: key, right }, sets);
        return verdict === undefined ? [] : [{ number, matches: [...matches, match], verdict }];
      });
    }
    if ('match' in statement) matches.push(matchOf(fieldsOf(statement.match), sets));
    else if ('limit' in statement) matches.push(() => 'sometimes');
    else if (!NEUTRAL.some((name) => name in statement)) matches.push(() => 'unknown');
  }
  return [];
}

function verdictOf(statement: Fields): Verdict | undefined {
  if ('drop' in statement || 'reject' in statement) return { kind: 'drop' };
  // A queue hands the packet to a program, whose verdict is unknown.
  if ('accept' in statement || 'queue' in statement) return { kind: 'accept' };
  if ('return' in statement) return { kind: 'return' };
  const kind = (['jump', 'goto'] as const).find((name) => name in statement);
  return kind && { kind, chain: String(fieldsOf(statement[kind]).target) };
}

function matchOf({ op, left, right }: Fields, sets: Sets): Match {
  if ('numgen' in fieldsOf(left)) return () => 'sometimes';
  const elements = elementsOf(right, sets);
  let spans: readonly (Span | undefined)[] | undefined;
  return (packet) => {
    const value = evaluate(fieldsOf(left), packet);
    if (value === ABSENT) return false;
    if (value === undefined) return 'unknown';
    if (typeof value === 'number' && typeof right === 'number') return compare(op, value, right);
    let truth: Truth;
    if (typeof value === 'object') truth = hasFlags(value, op, right, elements);
    else if (parseSpan(String(value)) === undefined) {
      truth = elements.some((one) => matchesName(String(value), String(one), '*') === true);
    } else {
      spans ??= elements.map(spanOf);
      truth = isInSpans(value, spans);
    }
    if (op === '==' || op === 'in') return truth;
    return op === '!=' ? negate(truth) : 'unknown';
  };
}

function evaluate(expression: Fields, packet: ModelPacket): Value {
  const { meta, ct, fib, payload } = expression;
  if (meta !== undefined) return FIELDS[`meta ${fieldsOf(meta).key}`]?.(packet);
  if (ct !== undefined) return FIELDS[`ct ${fieldsOf(ct).key}`]?.(packet);
  if (fib !== undefined) {
    return FIELDS[`fib ${fieldsOf(fib).result} ${fieldsOf(fib).flags}`]?.(packet);
  }
  if ('&' in expression) {
    const [masked, mask] = arrayOf(expression['&']);
    const value = evaluate(fieldsOf(masked), packet);
    if (value === ABSENT) return value;
    return typeof value === 'object'
      ? value.filter((one) => flagsOf(mask).includes(one))
      : undefined;
  }
  const { protocol, field } = fieldsOf(payload);
  if (protocol === undefined || protocol === 'ether') return undefined;
  if (protocol === packet.family) return FIELDS[`${protocol} ${field}`]?.(packet);
  const isTransport = protocol === 'th' || protocol === packet.protocol;
  return isTransport ? FIELDS[`th ${field}`]?.(packet) : ABSENT;
}

function compare(op: unknown, value: number, limit: number): Truth {
  const results: Fields = {
    '==': value === limit,
    '!=': value !== limit,
    '<': value < limit,
    '<=': value <= limit,
    '>': value > limit,
    '>=': value >= limit,
  };
  const result = results[String(op)];
  return typeof result === 'boolean' ? result : 'unknown';
}

/** Tests a bit mask. The operator `in` needs any of the flags, and the others need exactly those. */
function hasFlags(
  flags: readonly string[],
  op: unknown,
  right: unknown,
  elements: readonly unknown[],
): boolean {
  if (op === 'in') return flagsOf(right).some((flag) => flags.includes(flag));
  const own = flags.toSorted().join();
  return (Array.isArray(right) ? [right] : elements).some(
    (one) => flagsOf(one).toSorted().join() === own,
  );
}

function flagsOf(value: unknown): string[] {
  const parts = Array.isArray(value) ? value : fieldsOf(value)['|'];
  if (parts !== undefined) return arrayOf(parts).flatMap(flagsOf);
  return value === 0 ? [] : [String(value)];
}

function elementsOf(right: unknown, sets: Sets): readonly unknown[] {
  const named = typeof right === 'string' ? sets.get(right) : undefined;
  // An element with a timeout, a counter or a comment has a wrapper.
  return (named ?? arrayOf(fieldsOf(right).set ?? right)).map(
    (element) => fieldsOf(fieldsOf(element).elem).val ?? element,
  );
}

function spanOf(element: unknown): Span | undefined {
  const { range, prefix } = fieldsOf(element);
  if (prefix !== undefined) return parseSpan(`${fieldsOf(prefix).addr}/${fieldsOf(prefix).len}`);
  if (range === undefined) return parseSpan(String(element));
  const [first, last] = arrayOf(range).map(spanOf);
  return first && last && [first[0], last[1]];
}

function fieldsOf(value: unknown): Fields {
  return typeof value === 'object' && value !== null ? (value as Fields) : {};
}

function arrayOf(value: unknown): readonly unknown[] {
  if (value === undefined) return [];
  return Array.isArray(value) ? value : [value];
}
