import { viewOf } from '../../core/byte-arrays.ts';
import { fnv1a } from '../checksums.ts';

/** Number of branches, and of leaves per branch. 64 hashes of 64 bits fill half a packet. */
export const TREE_FANOUT = 64;
/** Even with ten thousand nodes, each leaf covers only a few. */
export const TREE_LEAVES: number = TREE_FANOUT * TREE_FANOUT;
/** Encoded size of the hash of one hash tree branch or leaf. */
export const SUM_BYTES = 8;
/** Seed of the hash that maps node names to leaves. All nodes must use the same seed. */
const LEAF_SEED = 4;

/** 64-bit hash of an endpoint record, and the index of the leaf that covers it. */
export interface Fingerprint {
  readonly leaf: number;
  readonly high: number;
  readonly low: number;
}

/** Returns the leaf that covers a node's record, in [0, {@link TREE_LEAVES}). */
export function leafOf(node: string): number {
  return fnv1a(node, LEAF_SEED) % TREE_LEAVES;
}

/**
 * Two-level hash tree over the nodes' endpoint records (Merkle; Demers et al., 1987, section 1.3 on
 * checksums). Two nodes locate their differences in three messages without listing all records.
 *
 * Each record adds a 64-bit hash to its leaf, its branch and the root. These sums are independent
 * of order and are updated in place. The tree is not cryptographic: any node that writes records
 * can force a collision.
 */
export class HashTree {
  readonly #root = new Uint32Array(2);
  readonly #branches = new Uint32Array(2 * TREE_FANOUT);
  readonly #leaves = new Uint32Array(2 * TREE_LEAVES);

  adopt(other: HashTree): void {
    this.#root.set(other.#root);
    this.#branches.set(other.#branches);
    this.#leaves.set(other.#leaves);
  }

  add({ leaf, high, low }: Fingerprint): void {
    addAt(this.#root, 0, high, low);
    addAt(this.#branches, Math.floor(leaf / TREE_FANOUT), high, low);
    addAt(this.#leaves, leaf, high, low);
  }

  remove({ leaf, high, low }: Fingerprint): void {
    this.add({ leaf, high: -high, low: -low });
  }

  /** Sum of the hashes of all records, as 16 hexadecimal digits. */
  get root(): string {
    const digits = [...this.#root].map((word) => word.toString(16).padStart(8, '0'));
    return digits.join('');
  }

  /** Returns the hashes of all branches of the hash tree, big-endian, {@link SUM_BYTES} each. */
  branches(): Uint8Array {
    return encodeSums(this.#branches);
  }

  /** Returns the hashes of the leaves below a branch, big-endian, {@link SUM_BYTES} each. */
  leaves(branch: number): Uint8Array {
    const first = 2 * TREE_FANOUT * branch;
    return encodeSums(this.#leaves.subarray(first, first + 2 * TREE_FANOUT));
  }
}

/** Returns the indexes at which two lists of {@link TREE_FANOUT} encoded hashes differ. */
export function differingSums(mine: Uint8Array, theirs: Uint8Array): number[] {
  const [a, b] = [viewOf(mine), viewOf(theirs)];
  const differing: number[] = [];
  for (let index = 0; index < TREE_FANOUT; index++) {
    const at = index * SUM_BYTES;
    const same = a.getUint32(at) === b.getUint32(at) && a.getUint32(at + 4) === b.getUint32(at + 4);
    if (!same) differing.push(index);
  }
  return differing;
}

function addAt(sums: Uint32Array, index: number, high: number, low: number): void {
  sums[2 * index] = (sums[2 * index] ?? 0) + high;
  sums[2 * index + 1] = (sums[2 * index + 1] ?? 0) + low;
}

function encodeSums(words: Uint32Array): Uint8Array {
  const bytes = new Uint8Array(words.length * 4);
  const view = viewOf(bytes);
  for (let index = 0; index < words.length; index++) view.setUint32(index * 4, words[index] ?? 0);
  return bytes;
}
