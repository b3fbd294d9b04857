import type { MapStore } from '../../../src/dataplane/fast-path/entry-maps.ts';
import { FdQueue } from '../../../src/io/linux/fd-queue.ts';
import { close } from '../../../src/io/linux/ffi.ts';

/** Fd store without a keeper process. */
export class KeptMaps implements MapStore {
  readonly #queue = FdQueue.create();
  readonly #fds = new Map<string, number>();

  get names(): string[] {
    return [...this.#fds.keys()];
  }

  take(name: string): number | undefined {
    const fd = this.#fds.get(name);
    return fd === undefined ? undefined : this.#duplicate(fd);
  }

  keep(name: string, fd: number): boolean {
    this.#fds.set(name, this.#duplicate(fd));
    return true;
  }

  drop(names: ReadonlySet<string>): void {
    for (const name of names) {
      close(this.#fds.get(name) ?? -1);
      this.#fds.delete(name);
    }
  }

  close(): void {
    this.drop(new Set(this.names));
    this.#queue.close();
  }

  #duplicate(fd: number): number {
    this.#queue.send({ name: 'map', fd });
    return this.#queue.receiveAll()[0]?.fd ?? -1;
  }
}
