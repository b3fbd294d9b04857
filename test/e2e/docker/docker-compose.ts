import { execFile } from 'node:child_process';
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { promisify } from 'node:util';
import type { Output } from '../../support/lab/lab.ts';

const TIMEOUT_MS = 120_000;

/** Compose project that Debian's docker-compose (1.29) runs against one socket. */
export class ComposeProject {
  readonly name: string;
  readonly #socket: string;
  readonly #file: string;

  /**
   * @param socket - Path of the unix socket that docker-compose connects to.
   * @param folder - Directory in which to write the Compose file.
   * @param text - Content of the Compose file.
   */
  constructor(socket: string, folder: string, name: string, text: string) {
    this.name = name;
    this.#socket = socket;
    this.#file = join(folder, `${name}.yml`);
    writeFileSync(this.#file, text);
  }

  /**
   * Runs a docker-compose command, such as `up -d`, and waits for it to exit.
   *
   * @throws {Error} with the command's stderr if the command fails
   */
  async run(...args: readonly string[]): Promise<Output> {
    const where = ['--host', `unix://${this.#socket}`, '-f', this.#file, '-p', this.name];
    // A minimal environment excludes the user's settings and the tap test runner's hooks.
    const env = { PATH: process.env.PATH ?? '', HOME: '/proc/none', COMPOSE_ANSI: 'never' };
    const options = { env, timeout: TIMEOUT_MS, maxBuffer: 2 ** 24 };
    return await promisify(execFile)('docker-compose', [...where, ...args], options);
  }
}
