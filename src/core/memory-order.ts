// Barriers for seqlocks, whose data is read and written with plain accesses.
//
// On arm64, V8 compiles Atomics.load to LDAR, Atomics.store to STLR, and the other Atomics to an
// acquiring load with a releasing store. An acquire orders only later accesses, and a release only
// earlier ones. A reader's plain loads can so pass its second load of the version, and a writer's
// plain stores can pass its first store of the version.
//
// JavaScript has no fence. But arm64 never reorders a release with a later acquire, whatever their
// addresses. Each function below adds the missing half of that pair, on a word of its own thread.
// Writing the version instead would make readers compete for its cache line.
//
// x86-64 keeps loads in order, and stores too. Locks and single-writer rings need only acquire
// and release. The atomic instructions of BPF that return a value are full barriers.

// biome-ignore lint/style/noRestrictedGlobals: The architecture changes no result.
const IS_WEAKLY_ORDERED = process.arch !== 'x64';
const OWN_WORD = new Int32Array(new SharedArrayBuffer(4));

/** Loads a word after all earlier loads of this thread. Ends the read of a seqlock. */
export function loadAfterReads(words: Int32Array, index: number): number {
  if (IS_WEAKLY_ORDERED) Atomics.store(OWN_WORD, 0, 0);
  return Atomics.load(words, index);
}

/** Keeps all later stores behind the preceding atomic write. Begins the write of a seqlock. */
export function fenceBeforeWrites(): void {
  if (IS_WEAKLY_ORDERED) Atomics.load(OWN_WORD, 0);
}
