import { readdirSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { setTimeout as delay } from 'node:timers/promises';
import { eventually, type LabAgent } from '../../support/lab/cluster.ts';
import type { Lab, LabHost } from '../../support/lab/lab.ts';

const INSERT_PAUSE_MS = 250;
export const TIMEOUT_MS = 120_000;

/** Client that inserts numbered rows, each through a new connection. */
export class Inserter {
  readonly acknowledged: number[] = [];
  readonly #lab: Lab;
  readonly #command: readonly string[];
  readonly #host: LabHost;
  #isStopped = false;

  constructor(lab: Lab, server: string) {
    const psql = `/usr/lib/postgresql/${readdirSync('/usr/lib/postgresql').at(-1)}/bin/psql`;
    const url = `postgresql://postgres:secret@${server}/postgres?connect_timeout=2`;
    this.#lab = lab;
    this.#host = lab.addHost('client');
    this.#command = [psql, '--no-psqlrc', '--tuples-only', '--no-align', url, '--command'];
  }

  /** Returns the result of a statement, or undefined if it fails. */
  async query(sql: string): Promise<string | undefined> {
    const output = this.#lab.exec(this.#host, [...this.#command, sql], 10_000);
    return (await output.catch(() => undefined))?.stdout;
  }

  /** Inserts until {@link stop}. Like an application, it would also fill an empty database. */
  async run(): Promise<void> {
    for (let row = 1; !this.#isStopped; row += 1) {
      const sql = `CREATE TABLE IF NOT EXISTS orders (n int); INSERT INTO orders VALUES (${row})`;
      if ((await this.query(sql)) !== undefined) this.acknowledged.push(row);
      await delay(INSERT_PAUSE_MS);
    }
  }

  async progress(): Promise<void> {
    const count = this.acknowledged.length + 2;
    const probe = async () => this.acknowledged.length >= count || undefined;
    await eventually('the database takes rows', probe, TIMEOUT_MS);
  }

  /** Returns the acknowledged rows that the database lacks. */
  async lost(): Promise<number[]> {
    const acknowledged = [...this.acknowledged];
    const rows = await eventually('the database answers', () => this.query('SELECT n FROM orders'));
    const found = new Set(rows.split('\n').map(Number));
    return acknowledged.filter((row) => !found.has(row));
  }

  stop(): void {
    this.#isStopped = true;
  }
}

/** Dates an agent's saved tasks back to an earlier boot, because lab hosts share one kernel. */
export function changeBootId({ stateDirectory }: LabAgent): void {
  const folder = join(stateDirectory, 'assigned-tasks');
  for (const path of readdirSync(folder).map((name) => join(folder, name))) {
    writeFileSync(path, readFileSync(path, 'utf8').replace(/"bootId":"/, '$&earlier-'));
  }
}
