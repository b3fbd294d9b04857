/** Additional differences to ignore in one step's output. */
export interface Masks {
  /** True if all node names get the same mask, because the scheduler chooses where a task runs. */
  readonly nodes?: boolean;
  /** True if the order of lines is ignored. A table heading stays first. */
  readonly order?: boolean;
  /** Additional patterns, each with its replacement text. */
  readonly patterns?: readonly (readonly [pattern: RegExp, mask: string])[];
}

/** Host name and underlay address of a node. */
interface NamedNode {
  readonly name: string;
  readonly address: string;
}

const ISO_TIME = /\d{4}-\d\d-\d\d[T ]\d\d:\d\d:\d\d(?:\.\d+)?(?:Z| ?[+-]\d\d:?\d\d)?(?: UTC)?/g;

/** Patterns for text that differs between runs, with their replacements. Applied in this order. */
const PATTERNS: readonly (readonly [pattern: RegExp, mask: string])[] = [
  [/-----BEGIN CERTIFICATE-----[^-]+-----END CERTIFICATE-----(?:\\n|\n)?/g, '<PEM>'],
  [/SWMTKN-1-[0-9a-z]{50}-[0-9a-z]{25}/g, '<TOKEN>'],
  [/SWMKEY-1-[\w+/]{43}/g, '<UNLOCK-KEY>'],
  [/sha256:[0-9a-f]{64}/g, '<DIGEST>'],
  [/("com\.docker\.network\.driver\.overlay\.vxlanid_list": ?)"\d+"/g, '$1"<VNI>"'],
  [/"CertIssuer(Subject|PublicKey)": ?"[^"]*"/g, '"CertIssuer$1":"<CERT>"'],
  [ISO_TIME, '<TIME>'],
  [
    /\b(?:\d+|a|an|about an?|less than a) (?:second|minute|hour|day|week|month|year)s? ago\b/gi,
    '<AGO>',
  ],
  [/\bless than a second ago\b/gi, '<AGO>'],
  [/\b[0-9a-f]{64}\b/g, '<ID>'],
  [/\b[0-9a-z]{25}\b/g, '<ID>'],
  [/\b(?=[a-z]*\d)(?=\d*[a-z])[0-9a-z]{12}\b/g, '<ID>'],
  // A short ID without digits is recognizable by its JSON key.
  [/("ID": ")[a-z]{12}(?=")/g, '$1<ID>'],
  [/(?<![\d.])\d+\.\d+\.\d+(?:\+\w+)?$/gm, '<VERSION>'],
  // These lines of `node inspect --pretty` depend on the host and the CA.
  [/^( *(?:CPUs|Memory|Issuer Subject|Issuer Public Key):\s+)[\w./+=]+$/gm, '$1<MACHINE>'],
  // A short ID without digits is recognizable by its position in the line.
  [/^[0-9a-z]{12}(?= {2}| \*|$)/gm, '<ID>'],
  [/\.[0-9a-z]{12}(?=@)/g, '.<ID>'],
  // The cluster allocates these subnets and addresses.
  [/\b10\.(?:0|79)\.\d+\.\d+\b/g, '<IP>'],
];

/**
 * JSON fields to mask. Their values depend on the host, the number of past changes, or the engine
 * version.
 */
const JSON_MASKS: ReadonlySet<string> = new Set(['Index', 'EngineVersion', 'Plugins', 'IPv4']);
/** JSON fields that old engines lack. */
const NEW_MEMBERS: ReadonlySet<string> = new Set(['EnableIPv4']);
/**
 * JSON fields that the engine sets to null instead of an empty object, contrary to its
 * documentation.
 */
const MAYBE_NULL: ReadonlySet<string> = new Set(['Containers', 'Labels']);

/**
 * Normalizes the output of a docker command for comparison with another cluster's output. Masks
 * IDs, tokens, times, addresses and other variable text. Separates columns by two spaces, sorts
 * JSON keys, and keeps only the final progress lines.
 */
export function comparable(output: string, nodes: readonly NamedNode[], masks: Masks): string {
  let text = endOfProgress(output.replaceAll('\r', ''));
  text = sortedJson(text) ?? text;
  for (const [index, { name, address }] of nodes.entries()) {
    text = text.replaceAll(
      new RegExp(`\\b${address.replaceAll('.', '\\.')}\\b`, 'g'),
      `<ADDRESS-${index + 1}>`,
    );
    text = text.replaceAll(
      new RegExp(`\\b${name}\\b`, 'g'),
      masks.nodes ? '<NODE>' : `<NODE-${index + 1}>`,
    );
  }
  for (const [pattern, mask] of [...PATTERNS, ...(masks.patterns ?? [])]) {
    text = text.replaceAll(pattern, mask);
  }
  const lines = text.split('\n').map((line) => line.replace(/(\S) {2,}/g, '$1  ').trimEnd());
  while (lines.at(-1) === '') lines.pop();
  if (masks.order) {
    const headings = /^[A-Z]+ {2}[A-Z]/.test(lines[0] ?? '') ? 1 : 0;
    return [...lines.slice(0, headings), ...lines.slice(headings).sort()].join('\n');
  }
  return lines.join('\n');
}

const PROGRESS =
  /^(?:overall progress:|\d+\/\d+:|[0-9a-z]{12}:|verify:|job progress:|active tasks:|desired root digest:| *rotated (?:TLS|CA) certificates:)/;

/**
 * Keeps only the last progress line of each item. The items follow all other lines, in order of
 * first appearance.
 */
function endOfProgress(output: string): string {
  const lines = output.split('\n');
  if (!lines.some((line) => PROGRESS.test(line))) return output;
  const last = new Map<string, string>();
  const others: string[] = [];
  for (const line of lines) {
    const key = /^[^:]*:/.exec(line)?.[0];
    if (key !== undefined && PROGRESS.test(line)) last.set(key, line);
    else if (line.trim() !== '') others.push(line);
  }
  return [...others, ...last.values()].join('\n');
}

/** Masks JSON or JSON Lines text and sorts its keys. Returns undefined for other text. */
function sortedJson(text: string): string | undefined {
  if (!/^\s*[[{]/.test(text)) return undefined;
  try {
    return JSON.stringify(JSON.parse(text, maskMember), sortKeys, 1);
  } catch {
    try {
      const values = text.trim().split('\n');
      return values
        .map((line) => JSON.stringify(JSON.parse(line, maskMember), sortKeys))
        .join('\n');
    } catch {
      return undefined;
    }
  }
}

function maskMember(key: string, value: unknown): unknown {
  if (NEW_MEMBERS.has(key) || isNetworkStatus(key, value)) return undefined;
  if (MAYBE_NULL.has(key) && value === null) return {};
  // Only a node's resources have `NanoCPUs` directly. Task resources have `Limits` and
  // `Reservations`.
  const isMachine = key === 'Resources' && (value as { NanoCPUs?: number }).NanoCPUs !== undefined;
  return isMachine || JSON_MASKS.has(key) ? `<${key}>` : value;
}

/** Checks whether a JSON field is a network's address usage, which old engines do not report. */
function isNetworkStatus(key: string, value: unknown): boolean {
  return key === 'Status' && (value as { IPAM?: unknown } | null)?.IPAM !== undefined;
}

function sortKeys(_: string, value: unknown): unknown {
  if (typeof value !== 'object' || value === null || Array.isArray(value)) return value;
  return Object.fromEntries(Object.entries(value).sort(([a], [b]) => (a < b ? -1 : 1)));
}
