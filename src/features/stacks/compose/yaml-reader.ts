import {
  type Alias,
  type Document,
  isAlias,
  isMap,
  isScalar,
  isSeq,
  LineCounter,
  parseDocument,
  type Scalar,
  visit,
  type YAMLMap,
} from 'yaml';
import { type Problem, stackError } from './stack-error.ts';
import {
  type ListNode,
  type MapNode,
  type MergeTag,
  type Place,
  type ScalarValue,
  scalar,
  type TreeNode,
  type TreePath,
} from './tree.ts';
import { DEPTH_MAX, parseDocuments } from './yaml-syntax.ts';

/** Maximum number of values after alias expansion, which can be huge (compose-go `reset.go`). */
const NODES_MAX = 100_000;

const TAGS: Readonly<Record<string, MergeTag>> = { '!reset': 'reset', '!override': 'override' };
/** YAML 1.1 octal numbers, used for file modes. YAML 1.2 would read `0440` as decimal 440. */
const OCTAL = /^[-+]?0[0-7]+$/;
/** Prefix of standard YAML tags such as `!!str`. The YAML library already resolves these tags. */
const CORE_TAG = 'tag:yaml.org,2002:';

/**
 * Parses the YAML documents of a file into trees with line numbers. Resolves aliases and `<<` merge
 * keys, and skips empty documents.
 *
 * @param file - File name to show in messages.
 * @param suspect - Receives a warning for each character that only looks like YAML syntax.
 * @throws {StackError} if the YAML is invalid, a key is not a string, or the root is not a mapping
 */
export function readYaml(
  text: string,
  file: string,
  suspect: (problem: Problem) => void = () => {},
): MapNode[] {
  const lines = new LineCounter();
  return parseDocuments(text, { file, lines, suspect }).flatMap((document) => {
    const root = new DocumentReader(document, file, lines).read();
    if (root.kind === 'scalar' && root.value === null) return [];
    if (root.kind === 'map') return [root];
    throw stackError(root.place, [], 'expected a mapping at the top, such as services:');
  });
}

class DocumentReader {
  readonly #document: Document.Parsed;
  readonly #file: string;
  readonly #lines: LineCounter;
  /** YAML anchors that are being expanded, for cycle detection. The set is BOUNDED by DEPTH_MAX. */
  readonly #open = new Set<string>();
  readonly #targets: ReadonlyMap<Alias, unknown>;
  #nodes = 0;

  constructor(document: Document.Parsed, file: string, lines: LineCounter) {
    this.#document = document;
    this.#file = file;
    this.#lines = lines;
    this.#targets = targetsOf(document);
  }

  read(): TreeNode {
    return this.#node(this.#document.contents, { file: this.#file, line: 1 }, []);
  }

  #node(source: unknown, place: Place, path: TreePath): TreeNode {
    this.#nodes += 1;
    if (this.#nodes > NODES_MAX || path.length > DEPTH_MAX) {
      const limit =
        this.#nodes > NODES_MAX ? `${NODES_MAX} values` : `${DEPTH_MAX} levels of nesting`;
      throw stackError(
        place,
        path.slice(0, 8),
        `expected no more than ${limit} after expanding aliases`,
      );
    }
    if (isAlias(source)) return this.#alias(source, place, path);
    if (isMap(source)) return this.#tagged(source.tag, this.#map(source, place, path), path);
    if (isSeq(source)) {
      const items = source.items.map((item, index) =>
        this.#node(item, this.#placeOf(item, place), [...path, index]),
      );
      return this.#tagged(source.tag, { kind: 'list', items, place } satisfies ListNode, path);
    }
    if (isScalar(source)) return this.#tagged(source.tag, this.#scalar(source, place), path);
    return scalar(null, place);
  }

  #alias(source: Alias, place: Place, path: TreePath): TreeNode {
    const name = source.source;
    const target = this.#targets.get(source);
    if (target === undefined) {
      throw stackError(place, path, `*${name} refers to no anchor above it`);
    }
    if (this.#open.has(name)) throw stackError(place, path, `*${name} refers to itself`);
    this.#open.add(name);
    try {
      return this.#node(target, place, path);
    } finally {
      this.#open.delete(name);
    }
  }

  #map(source: YAMLMap, place: Place, path: TreePath): MapNode {
    const own = new Map<string, TreeNode>();
    const merged = new Map<string, TreeNode>();
    for (const { key, value } of source.items) {
      const keyPlace = this.#placeOf(key, place);
      const name = isAlias(key) ? this.#targets.get(key) : key;
      if (!isScalar(name) || typeof name.value !== 'string') {
        const given = isScalar(name) ? JSON.stringify(name.value) : 'a list or mapping';
        throw stackError(keyPlace, path, `expected a string as a key, not ${given}: quote it`);
      }
      if (name.value === '<<' && name.type !== 'QUOTE_DOUBLE' && name.type !== 'QUOTE_SINGLE') {
        for (const [inherited, node] of this.#mergeKey(value, keyPlace, path)) {
          if (!merged.has(inherited)) merged.set(inherited, node);
        }
      } else {
        own.set(name.value, this.#node(value, keyPlace, [...path, name.value]));
      }
    }
    const inherited = [...merged].filter(([name]) => !own.has(name));
    return { kind: 'map', entries: new Map([...inherited, ...own]), place };
  }

  /** Returns the entries of `<<: *a` or `<<: [*a, *b]`. The first mapping with a key wins. */
  #mergeKey(value: unknown, place: Place, path: TreePath): [string, TreeNode][] {
    const node = this.#node(value, place, path);
    const sources = node.kind === 'list' ? node.items : [node];
    return sources.flatMap((source) => {
      if (source.kind === 'map') return [...source.entries];
      throw stackError(place, path, 'expected << to name a mapping, or a list of mappings');
    });
  }

  #scalar(source: Scalar, place: Place): TreeNode {
    return scalar(scalarValue(source), place);
  }

  #tagged<T extends TreeNode>(tag: string | undefined, node: T, path: TreePath): T {
    if (tag === undefined || tag.startsWith(CORE_TAG)) return node;
    const mergeTag = TAGS[tag];
    if (mergeTag === undefined) {
      throw stackError(node.place, path, `the tag ${tag} is unknown: expected !reset or !override`);
    }
    if (typeof path.at(-1) !== 'string') {
      throw stackError(node.place, path, `expected ${tag} at the value of a key`);
    }
    return { ...node, tag: mergeTag };
  }

  #placeOf(node: unknown, parent: Place): Place {
    const offset = (node as { readonly range?: readonly number[] } | null)?.range?.[0];
    return offset === undefined
      ? parent
      : { file: this.#file, line: this.#lines.linePos(offset).line };
  }
}

/**
 * Maps each YAML alias to the last preceding value with its anchor. Traverses the document once,
 * whereas the YAML library searches it again for every alias.
 */
function targetsOf(document: Document.Parsed): Map<Alias, unknown> {
  const anchors = new Map<string, unknown>(); // The map of anchors is BOUNDED by the YAML document's size.
  const targets = new Map<Alias, unknown>();
  visit(document, {
    Node: (_, node) => {
      if (isAlias(node)) targets.set(node, anchors.get(node.source));
      else if (node.anchor !== undefined) anchors.set(node.anchor, node);
    },
  });
  return targets;
}

function scalarValue(node: Scalar): ScalarValue {
  const { value, source } = node;
  // The library reads a scalar with one of these tags as a string. Parse it again for its type.
  if (node.tag !== undefined && node.tag in TAGS && node.type === 'PLAIN') {
    const plain = parseDocument(source ?? '', { version: '1.2' }).contents;
    return isScalar(plain) && plain.tag === undefined ? scalarValue(plain) : String(value);
  }
  if (typeof value === 'number') {
    if (source !== undefined && OCTAL.test(source)) return Number.parseInt(source, 8);
    // Keep an integer as a string if JavaScript would round it.
    if (Number.isInteger(value) && !Number.isSafeInteger(value)) return source ?? String(value);
    return value;
  }
  if (typeof value === 'string' || typeof value === 'boolean' || value === null) return value;
  return String(value);
}
