import { readFileSync } from 'node:fs';
import { readKeptNetFile } from '../../io/linux/net-files.ts';
import { KeptDescriptors } from '../../io/linux/netns-descriptors.ts';
import { withTapPlace } from '../../io/linux/tap.ts';
import { socketDrops } from '../../io/linux/udp-socket.ts';

/** Columns of the receive and transmit drops in /proc/net/dev, after the interface's name. */
const [RX, TX] = [3, 11];
/** A TAP transmits to the agent. Drops of a backlog or a GRO cell count at the receiving interface. */
const HOST_COUNTERS = [
  [/^weft0$/, TX, 'overflow-host'],
  [/^weftt[0-9a-f]{10}$/, TX, 'overflow-task'],
  [/^weft-miss$/, TX, 'overflow-miss'],
  [/^(weftv[0-9a-f]{10}|weft-vxlan)$/, RX, 'overflow-backlog'],
] as const;

/** Kernel's drops in front of the packet threads, also at interfaces that have since gone. */
export class QueueDrops {
  /** Totals by reason. Each starts at 0, so that its series exists before the first drop. */
  readonly #totals = new Map<string, number>(HOST_COUNTERS.map(([, , reason]) => [reason, 0]));
  readonly #sockets: readonly number[];
  /** Last counts by interface name, and by the descriptor of a task's own TAP. BOUNDED by those. */
  readonly #ofHost = new Map<string, number>();
  readonly #ofTaps = new Map<number, number>();
  /** Open counters of the TAPs' namespaces, by the descriptors in `#ofTaps`. */
  readonly #files = new Map<number, KeptDescriptors>();

  constructor(underlaySockets: readonly number[]) {
    this.#sockets = underlaySockets;
  }

  read(): Record<string, number> {
    this.sampleHost();
    for (const fd of this.#ofTaps.keys()) this.sampleTap(fd);
    const underlay = this.#sockets.reduce((sum, fd) => sum + socketDrops(fd), 0);
    return { ...Object.fromEntries(this.#totals), 'overflow-underlay': underlay };
  }

  /** Counts a TAP in any namespace. Call the result before the descriptor closes. */
  watchTap(fd: number): () => void {
    this.#ofTaps.set(fd, 0);
    const files = new KeptDescriptors();
    this.#files.set(fd, files);
    this.sampleTap(fd);
    return () => {
      this.sampleTap(fd);
      this.#ofTaps.delete(fd);
      this.#files.delete(fd);
      files.close();
    };
  }

  /** Takes the counts of the host's interfaces, and forgets the names that have gone. */
  sampleHost(): void {
    const links = parseLinkCounters(readHostCounters());
    for (const name of this.#ofHost.keys()) if (!links.has(name)) this.#ofHost.delete(name);
    for (const [name, counts] of links) {
      for (const [names, column, reason] of HOST_COUNTERS) {
        if (names.test(name)) this.#add(reason, this.#ofHost, name, counts[column]);
      }
    }
  }

  /**
   * Takes the count of a watched TAP. The first count in another namespace arrives later, so call
   * this method when the TAP has moved.
   */
  sampleTap(fd: number): void {
    const files = this.#files.get(fd);
    if (files === undefined) return;
    withTapPlace(fd, async (name, netnsPath) => {
      const read =
        netnsPath === undefined ? readHostCounters() : readKeptNetFile('dev', netnsPath, files);
      const text = typeof read === 'string' ? read : await read;
      if (this.#files.get(fd) !== files) return;
      this.#add('overflow-task', this.#ofTaps, fd, parseLinkCounters(text).get(name)?.[TX]);
    }).catch(() => {}); // The next count includes the missed drops.
  }

  /** Adds the growth of a counter. A lower count comes from a new interface with the same name. */
  #add<Key>(reason: string, seen: Map<Key, number>, key: Key, text: string | undefined): void {
    const last = seen.get(key) ?? 0;
    const count = Number(text ?? last);
    this.#totals.set(reason, (this.#totals.get(reason) ?? 0) + count - (count < last ? 0 : last));
    seen.set(key, count);
  }
}

function readHostCounters(): string {
  return readFileSync('/proc/net/dev', 'latin1');
}

/** Returns the counters of each interface in the text of /proc/net/dev. */
function parseLinkCounters(text: string): Map<string, string[]> {
  const rows = text.matchAll(/(\S+): +(.*)/g);
  return new Map(Array.from(rows, ([, name = '', counts = '']) => [name, counts.split(/ +/)]));
}
