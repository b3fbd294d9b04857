import { hash } from 'node:crypto';
import { release } from 'node:os';
import { operationFailed } from '../../core/coded-error.ts';
import { type Ip, ipWords } from '../../core/net/ip.ts';
import {
  BPF_F_MMAPABLE,
  BPF_F_NO_PREALLOC,
  createMap,
  deleteElement,
  idOfMap,
  keysOf,
  loadProgram,
  type MapDefinition,
  setElement,
  word,
} from '../../io/linux/bpf.ts';
import { close } from '../../io/linux/ffi.ts';
import { CONNECTION_CAPACITY } from '../../routing-mesh/connections/connection-table.ts';
import { recordsFormat } from '../capture/capture-memory.ts';
import { clearOldEntries } from '../release-0.2.0-tables.ts';
import { BYTECODE, LAYOUT } from './bpf/bytecode.ts';
import { recordSlots } from './bpf/record-rings.ts';
import { EntryMaps, type MapStore, openKept, openMap } from './entry-maps.ts';

/** Name of a BPF program. programs.bpf.c describes where each program runs. */
export type ProgramName = keyof typeof BYTECODE;

/** Maximum number of linked interfaces. An endpoint has two. */
const LINKS_MAX = 32_768;
/** License of programs.bpf.c, in the kernel's words. */
const LICENSE = 'Dual BSD/GPL';

const MAPS = {
  links: { type: 'hash', valueBytes: 4, elements: LINKS_MAX, flags: BPF_F_NO_PREALLOC },
  records: { type: 'array', valueBytes: LAYOUT.recordBytes, elements: 1, flags: BPF_F_MMAPABLE },
  routes: { type: 'per-cpu-array', valueBytes: LAYOUT.routeBytes, elements: LAYOUT.routes },
  settings: { type: 'array', valueBytes: LAYOUT.settingsBytes, elements: 1 },
} as const satisfies Record<string, Omit<MapDefinition, 'name' | 'keyBytes'>>;

type MapName = keyof typeof MAPS;

export interface ProgramOptions {
  /** Maximum number of connections with entries. */
  readonly maxConnections?: number | undefined;
  /** Size of the recorder. Default 0, which records nothing. */
  readonly recorderBytes?: number | undefined;
  /** False to behave as on a kernel without direct delivery. */
  readonly isDirect?: boolean;
}

/**
 * Checks whether a kernel can deliver straight into a task's namespace. Linux before 6.7 omits such
 * packets from the interface's statistics, which `docker stats` reads.
 *
 * @param kernel - Release, as `uname -r` prints it.
 */
export function hasDirectDelivery(kernel: string): boolean {
  return isAtLeast(kernel, 6, 7);
}

function isAtLeast(kernel: string, major: number, minor: number): boolean {
  const [first = 0, second = 0] = kernel.split('.').map((part) => Number.parseInt(part, 10));
  return first > major || (first === major && second >= minor);
}

/**
 * Loaded BPF programs of the fast path, and their maps. An attached program keeps itself and its
 * maps alive, so closing this object does not stop the fast path.
 */
export class FastPathPrograms {
  /** True if the programs bypass the veth's queue and may bypass the VXLAN device. */
  readonly hasDirectDelivery: boolean;
  readonly entries: EntryMaps;
  /** Descriptors of the maps and programs. The map is BOUNDED by their fixed number. */
  readonly #fds = new Map<MapName | ProgramName, number>();

  private constructor(entries: EntryMaps, isDirect: boolean) {
    this.entries = entries;
    this.hasDirectDelivery = isDirect;
  }

  /**
   * Loads the programs. Reuses the maps of the previous agent, whose attached programs share them.
   *
   * @param store - Store that keeps the maps and programs for the next agent.
   * @throws {Error} if the kernel refuses a map or a program; the message says why
   */
  static load(store: MapStore | undefined, options: ProgramOptions = {}): FastPathPrograms {
    const {
      maxConnections = CONNECTION_CAPACITY,
      recorderBytes = 0,
      isDirect = hasDirectDelivery(release()),
    } = options;
    let programs: FastPathPrograms | undefined;
    try {
      programs = new FastPathPrograms(new EntryMaps(store, maxConnections), isDirect);
      for (const name of Object.keys(MAPS) as MapName[])
        programs.#openMap(name, store, recorderBytes);
      for (const name of Object.keys(BYTECODE) as ProgramName[]) programs.#openProgram(name, store);
      return programs;
    } catch (error) {
      // The previous agent's programs stay attached, and nobody would update their entries.
      clearOldEntries(store);
      programs?.entries.table.clear();
      programs?.close();
      // An older kernel gets its try, because distributions backport BPF features.
      if (isAtLeast(release(), 5, 15)) throw error;
      const message = `Cannot use BPF on Linux ${release()}: expected 5.15 or later`;
      throw operationFailed(message, { cause: error });
    }
  }

  /** Descriptor of the map that holds the recorder's rings. */
  get recordsFd(): number {
    return this.#fdOf('records');
  }

  /** Returns the descriptor of a program, or -1 after {@link close}. */
  fd(name: ProgramName): number {
    return this.#fdOf(name);
  }

  /**
   * Sends the packets that have no entry from one interface to another.
   *
   * @throws {SyscallError} if too many interfaces are linked
   */
  link(fromIfindex: number, toIfindex: number): void {
    setElement(this.#fdOf('links'), fromIfindex, word(toIfindex));
  }

  /** Removes an interface's link. Does nothing if the interface has no link. */
  unlink(fromIfindex: number): void {
    deleteElement(this.#fdOf('links'), fromIfindex);
  }

  /** Returns the indexes of the interfaces that have a link. */
  linked(): number[] {
    return keysOf(this.#fdOf('links'));
  }

  /** Sets this node's underlay address and fast path port. */
  setVtep(address: Ip, port: number): void {
    const settings = Buffer.alloc(LAYOUT.settingsBytes);
    for (const [index, value] of ipWords(address).entries()) {
      settings.writeInt32BE(value | 0, 4 * index);
    }
    settings.writeUInt16BE(port, LAYOUT.settingsPort);
    settings.writeUInt8(Number(this.hasDirectDelivery), LAYOUT.settingsHasDirectDelivery);
    setElement(this.#fdOf('settings'), 0, settings);
  }

  close(): void {
    this.entries.close();
    for (const fd of this.#fds.values()) close(fd);
    this.#fds.clear();
  }

  #fdOf(name: MapName | ProgramName): number {
    return this.#fds.get(name) ?? -1;
  }

  #openMap(name: MapName, store: MapStore | undefined, recorderBytes: number): void {
    const isSized = name === 'records';
    const format = isSized ? recordsFormat(recorderBytes) : `version ${LAYOUT.mapsVersion}`;
    const elements = isSized ? recordSlots(recorderBytes) : MAPS[name].elements;
    const create = (): number =>
      createMap({ name: `weft_${name}`, keyBytes: 4, ...MAPS[name], elements });
    this.#fds.set(name, openMap(store, `${name}, ${format}`, create));
  }

  /** Reuses a program with the same code and maps, because packets wait while the kernel verifies one. */
  #openProgram(name: ProgramName, store: MapStore | undefined): void {
    const { code } = BYTECODE[name];
    const maps = BYTECODE[name].maps.map(([offset, map]): [number, number] => [
      offset,
      map === 'lines' || map === 'chunks' ? this.entries.fds[map] : this.#fdOf(map),
    ]);
    const digest = hash('sha256', [code, ...maps.map(([, fd]) => idOfMap(fd))].join());
    const load = (): number =>
      loadProgram({ name, code: Buffer.from(code, 'base64'), license: LICENSE, maps });
    this.#fds.set(name, openKept(store, `bpf program ${name}, ${digest}`, load));
  }
}
