import { mkdir, writeFile } from 'node:fs/promises';
import { dirname } from 'node:path';
import { type RunCommand, runCommand } from '../process.ts';
import { changeNftElements, ELEMENTS_MAX } from './nft-elements.ts';
import { readNftGeneration, readNftTable } from './nft-reader.ts';
import { type ElementChange, type ElementSet, renderChanges } from './published-port-elements.ts';

/** Difference between the kernel's current table and the table that weft loaded. */
export type TableDifference = 'missing' | 'changed';

/**
 * Maximum number of load attempts. A load is repeated if another program changed nftables at the
 * same time.
 */
const LOADS_MAX = 3;

/** A table of family `inet` that belongs to weft alone. */
export class NftTable {
  readonly name: string;
  readonly #file: string;
  readonly #run: RunCommand;
  /** Snapshot of the table after the last load, without the elements of named sets. */
  #structure: string | undefined;
  /** Last ruleset generation at which the table was known to be correct. Undefined if unknown. */
  #generation: number | undefined;

  /** @param file - Path of the input file for `nft`. The file is not deleted afterwards. */
  constructor(name: string, file: string, run: RunCommand = runCommand) {
    this.name = name;
    this.#file = file;
    this.#run = run;
  }

  /**
   * Loads a ruleset, which must define this table and affect no other table.
   *
   * @throws {CommandError} if `nft` fails; the table is then unchanged
   */
  async load(ruleset: string): Promise<void> {
    for (let attempt = 1; attempt <= LOADS_MAX; attempt++) {
      const before = await readNftGeneration();
      await this.#runFile(ruleset);
      this.#structure = (await readNftTable('inet', this.name))?.structure;
      this.#generation = await readNftGeneration();
      if (this.#generation === before + 1) return;
    }
  }

  /**
   * Changes elements of the table. A small change starts no process.
   *
   * @param untouched - Other tables that this change does not affect. They stay verified without a
   *   new comparison.
   * @throws {Error} if the kernel refuses; the table is then unchanged
   */
  async change(changes: readonly ElementChange[], untouched: readonly NftTable[]): Promise<void> {
    const before = this.#generation;
    this.#generation = undefined;
    const count = changes.reduce((sum, { elements }) => sum + elements.length, 0);
    if (count <= ELEMENTS_MAX) await changeNftElements(this.name, changes);
    else await this.#runFile(renderChanges(this.name, changes));
    const now = await readNftGeneration();
    if (before === undefined || now !== before + 1) return;
    this.#generation = now;
    for (const table of untouched) if (table.#generation === before) table.#generation = now;
  }

  /**
   * Compares the kernel's table with the loaded table. Reads only the generation number unless
   * another program has changed nftables.
   *
   * @param elements - Expected elements of the named maps and sets.
   * @returns undefined if the tables are equal, or no table was loaded
   */
  async difference(elements: readonly ElementSet[]): Promise<TableDifference | undefined> {
    if (this.#structure === undefined) return undefined;
    const generation = await readNftGeneration();
    if (generation === this.#generation) return undefined;
    const table = await readNftTable('inet', this.name);
    if (table === undefined) return 'missing';
    const isEqual =
      table.structure === this.#structure &&
      elements.every((set) => isSame(set.elements, table.elements(set)));
    if (!isEqual) return 'changed';
    this.#generation = generation;
    return undefined;
  }

  /**
   * Removes the table if it exists.
   *
   * @throws {CommandError} if `nft` fails
   */
  async remove(): Promise<void> {
    this.#structure = undefined;
    // Add the table first, because deleting a missing table fails and nft 1.0.6 has no `destroy`.
    await this.#run(['nft', `add table inet ${this.name}; delete table inet ${this.name}`]);
  }

  /**
   * Runs `nft` on a file. `nft -f -` reopens /dev/stdin, which fails because Node passes a socket
   * as stdin.
   */
  async #runFile(text: string): Promise<void> {
    await mkdir(dirname(this.#file), { recursive: true, mode: 0o755 });
    await writeFile(this.#file, text, { mode: 0o600 });
    await this.#run(['nft', '-f', this.#file]);
  }
}

function isSame(wanted: readonly string[], found: readonly string[]): boolean {
  const left = new Set(found);
  return left.size === wanted.length && wanted.every((element) => left.has(element));
}
