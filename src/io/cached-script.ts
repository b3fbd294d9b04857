// Node's compile cache has only the top level of each module, so every start compiles the functions
// again. The cache of this file also has the functions that earlier starts have run.
import { readFileSync } from 'node:fs';
import { createRequire, getCompileCacheDir } from 'node:module';
import { fileURLToPath } from 'node:url';
import { Script } from 'node:vm';
import { crc32 } from 'node:zlib';
import { writeAtomically } from './replace-file.ts';

/** Time after which a program has run the functions of its start. */
const SAVE_DELAY_MS = 2_000;
/** Factor by which the compiled code must have grown to replace the cache. */
const GROWTH_MIN = 1.02;
const CHECKSUM_BYTES = 4;

/**
 * Runs a script whose value is a function of `module`, `require` and `import.meta`, and returns
 * `module.exports`. Uses a cache unless Node's compile cache is off.
 */
export function runCachedScript(url: URL, meta: ImportMeta): unknown {
  const filename = fileURLToPath(url);
  const source = readFileSync(filename);
  const folder = getCompileCacheDir();
  const cache = folder && new CodeCache(`${folder}/script-${crc32(filename)}`, crc32(source));
  const cachedData = cache ? cache.read() : undefined;
  // Node keeps a text outside V8's heap if it is ASCII.
  const script = new Script(source.toString(), { filename, ...(cachedData && { cachedData }) });
  if (cache) saveLater(script, cache, script.cachedDataRejected ? 0 : (cachedData?.length ?? 0));
  const module = { exports: {} };
  script.runInThisContext()(module, createRequire(url), meta);
  return module.exports;
}

function saveLater(script: Script, cache: CodeCache, cachedBytes: number): void {
  setTimeout(() => {
    const code = script.createCachedData();
    // A start works without the cache, for example on a read-only disk.
    if (code.length > cachedBytes * GROWTH_MIN) cache.write(code).catch(() => {});
  }, SAVE_DELAY_MS).unref();
}

/** File of V8's code with a checksum of code and source. V8 checks only the source's length. */
class CodeCache {
  readonly #path: string;
  readonly #sourceChecksum: number;

  constructor(path: string, sourceChecksum: number) {
    this.#path = path;
    this.#sourceChecksum = sourceChecksum;
  }

  /** Returns undefined if the file is missing, damaged or of another source. */
  read(): Buffer | undefined {
    try {
      const bytes = readFileSync(this.#path);
      const code = bytes.subarray(0, -CHECKSUM_BYTES);
      return bytes.readUInt32LE(code.length) === crc32(code, this.#sourceChecksum)
        ? code
        : undefined;
    } catch {
      return undefined;
    }
  }

  async write(code: Buffer): Promise<void> {
    const checksum = Buffer.alloc(CHECKSUM_BYTES);
    checksum.writeUInt32LE(crc32(code, this.#sourceChecksum));
    await writeAtomically(this.#path, [code, checksum], { durability: 'none' });
  }
}
