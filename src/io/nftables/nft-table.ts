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

/** A load is repeated if another program changed nftables at the same time. */
const LOADS_MAX = 3;

/** An nftables table of family `inet` that belongs to weft alone. */
export class NftTable {
  readonly name: string;
  readonly #file: string;
  readonly #run: RunCommand;
  /** Snapshot after the last load, without the elements of named sets. */
  #structure: string | undefined;
  /** Last generation at which the kernel's table matched the loaded one, if known. */
  #generation: number | undefined;

  /** @param file - Path of the input file for `nft`. The file is not deleted afterwards. */
  constructor(name: string, file: string, run: RunCommand = runCommand) {
    this.name = name;
    this.#file = file;
    this.#run = run;
  }

  /** `ruleset` must define this table and affect no other. A failure leaves it unchanged. */
  async load(ruleset: string): Promise<void> {
    for (let attempt = 1; attempt <= LOADS_MAX; attempt++) {
      const before = await readNftGeneration();
      await this.#runFile(ruleset);
      this.#structure = (await readNftTable('inet', this.name))?.structure;
      this.#generation = await readNftGeneration();
      if (this.#generation === before + 1) return;
    }
  }

  /** Takes the kernel's table as the loaded one. Returns false if there is none. */
  async adopt(): Promise<boolean> {
    this.#structure = (await readNftTable('inet', this.name))?.structure;
    return this.#structure !== undefined;
  }

  /**
   * Changes set elements, through netlink if they are few. A refusal throws and changes nothing.
   * `untouched` lists weft's other tables, which then need no check for outside changes.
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
   * Compares the kernel's table with the loaded one and the expected `elements`. Undefined if they
   * are equal, or none was loaded. Reads only the generation unless nftables has changed.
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

  /** Removes the table if it exists. */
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
