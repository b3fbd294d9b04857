import { mkdir, writeFile } from 'node:fs/promises';
import { dirname } from 'node:path';
import { type RunCommand, runCommand } from '../process.ts';
import { changeNftElements, ELEMENTS_MAX } from './nft-elements.ts';
import { readNftGeneration, readNftTable } from './nft-reader.ts';
import { type ElementChange, type ElementSet, renderChanges } from './published-port-elements.ts';

/** A difference between a table of the kernel and the table as it was loaded. */
export type TableDifference = 'missing' | 'changed';

/** Maximum number of loads in a row: after each one another program has changed nftables meanwhile. */
const LOADS_MAX = 3;

/** A table of family `inet` that belongs to weft alone. */
export class NftTable {
  readonly name: string;
  readonly #file: string;
  readonly #run: RunCommand;
  /** Everything but the elements of named sets, as the kernel had it after the last load. */
  #structure: string | undefined;
  /** The kernel's generation of rules in which this table was right; undefined if nobody knows. */
  #generation: number | undefined;

  /** @param file - Path of the file that `nft` reads. It stays there. */
  constructor(name: string, file: string, run: RunCommand = runCommand) {
    this.name = name;
    this.#file = file;
    this.#run = run;
  }

  /**
   * Loads a ruleset that makes this table and touches no other one.
   *
   * @throws {CommandError} if `nft` refuses; nothing changes then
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
   * @param untouched - Other tables. The change gives no reason to compare those tables with the kernel again.
   * @throws {Error} if the kernel refuses; nothing changes then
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
   * Compares the table with what was loaded. Reads one number unless another program has changed nftables.
   *
   * @param elements - Of the named maps and sets.
   * @returns undefined if they are equal, or none was loaded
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
   * Removes the table. Does nothing when there is none.
   *
   * @throws {CommandError} if `nft` refuses
   */
  async remove(): Promise<void> {
    this.#structure = undefined;
    // `add` first: nft 1.0.6 has no `destroy`, and deleting what is missing is an error.
    await this.#run(['nft', `add table inet ${this.name}; delete table inet ${this.name}`]);
  }

  /** Runs `nft` on a file: it opens /dev/stdin anew for `-`, which fails on the socket that Node gives it. */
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
