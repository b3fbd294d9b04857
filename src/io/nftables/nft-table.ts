import { closeSync, writeFileSync } from 'node:fs';
import { mkdir, writeFile } from 'node:fs/promises';
import { dirname } from 'node:path';
import { diskFault } from '../file-error.ts';
import { openSpare } from '../linux/fd-store.ts';
import { type RunCommand, runCommand } from '../process.ts';
import { changeNftElements, ELEMENTS_MAX } from './nft-elements.ts';
import { readNftGeneration, readNftTable } from './nft-reader.ts';
import { renderTableRemoval } from './nft-syntax.ts';
import { type ElementChange, type ElementSet, renderChanges } from './published-port-elements.ts';

/** Difference between an nftables table in the kernel and the version that weft loaded. */
export type TableDifference = 'missing' | 'changed';

/**
 * Maximum number of attempts to load an nftables table. weft repeats the load if another program
 * changed nftables at the same time.
 */
const LOADS_MAX = 3;

/** An nftables table of family `inet` that belongs to weft alone. */
export class NftTable {
  readonly name: string;
  readonly #file: string;
  readonly #run: RunCommand;
  /**
   * Snapshot of the nftables table after weft last loaded it, without the elements of named sets.
   */
  #structure: string | undefined;
  /**
   * Last nftables generation number at which the kernel's table matched the table that weft loaded.
   * Undefined if unknown.
   */
  #generation: number | undefined;

  /** @param file - Path of the input file for `nft`. The file is not deleted afterwards. */
  constructor(name: string, file: string, run: RunCommand = runCommand) {
    this.name = name;
    this.#file = file;
    this.#run = run;
  }

  /**
   * Loads an nftables ruleset, which must define this table and affect no other table.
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
   * Adds and deletes set elements of the nftables table. A small change uses netlink instead of
   * running `nft`.
   *
   * @param untouched - Other nftables tables of weft. This change does not cause them to be
   *   rechecked for outside modifications.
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
   * Compares the kernel's nftables table with the version that weft loaded. Reads only the
   * generation number unless another program has changed nftables.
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
   * Removes the nftables table if it exists.
   *
   * @throws {CommandError} if `nft` fails
   */
  async remove(): Promise<void> {
    this.#structure = undefined;
    await this.#run(['nft', renderTableRemoval(this.name).trim().replace('\n', '; ')]);
  }

  /**
   * Writes nftables commands to a file and runs `nft -f` on the file. `nft -f -` would fail to
   * reopen /dev/stdin, because Node.js passes a socket as stdin. A memfd replaces the file on a full
   * file system.
   */
  async #runFile(text: string): Promise<void> {
    let spare: number | undefined;
    try {
      await mkdir(dirname(this.#file), { recursive: true, mode: 0o755 });
      await writeFile(this.#file, text, { mode: 0o600 });
    } catch (error) {
      if (diskFault(error) === undefined) throw error;
      spare = openSpare(undefined, 'nft');
    }
    try {
      if (spare !== undefined) writeFileSync(spare, text);
      const path = spare === undefined ? this.#file : `/proc/${process.pid}/fd/${spare}`;
      await this.#run(['nft', '-f', path]);
    } finally {
      if (spare !== undefined) closeSync(spare);
    }
  }
}

function isSame(wanted: readonly string[], found: readonly string[]): boolean {
  const left = new Set(found);
  return left.size === wanted.length && wanted.every((element) => left.has(element));
}
