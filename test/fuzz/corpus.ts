import { createHash } from 'node:crypto';
import { mkdirSync, readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { fileURLToPath } from 'node:url';

const ROOT = fileURLToPath(new URL('./corpus', import.meta.url));

/**
 * Stored inputs of one fuzz target. Each input is a file that is named after the hash of its
 * contents.
 */
export class Corpus {
  readonly #directory: string;

  constructor(target: string) {
    this.#directory = `${ROOT}/${target}`;
  }

  /** Reads all inputs into a map from file name to contents. */
  load(): ReadonlyMap<string, Uint8Array> {
    const names = namesIn(this.#directory);
    return new Map(names.map((name) => [name, readFileSync(`${this.#directory}/${name}`)]));
  }

  /** Replaces the stored corpus with these inputs. */
  replace(inputs: Iterable<Uint8Array>): void {
    const wanted = new Map([...inputs].map((input) => [nameOf(input), input]));
    mkdirSync(this.#directory, { recursive: true });
    for (const name of namesIn(this.#directory)) {
      if (!wanted.has(name)) rmSync(`${this.#directory}/${name}`);
    }
    for (const [name, input] of wanted) writeFileSync(`${this.#directory}/${name}`, input);
  }

  /** Stores one more input and returns the path of its file. */
  add(input: Uint8Array): string {
    mkdirSync(this.#directory, { recursive: true });
    const path = `${this.#directory}/${nameOf(input)}`;
    writeFileSync(path, input);
    return path;
  }
}

function namesIn(directory: string): readonly string[] {
  try {
    return readdirSync(directory).sort();
  } catch (error) {
    if ((error as NodeJS.ErrnoException).code === 'ENOENT') return []; // The target has no corpus yet.
    throw error;
  }
}

function nameOf(input: Uint8Array): string {
  return createHash('sha256').update(input).digest('hex').slice(0, 12);
}
