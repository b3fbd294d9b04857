import { type MessagePort, receiveMessageOnPort } from 'node:worker_threads';
import type { Public } from '../core/capabilities.ts';
import { isIpv6 } from '../core/net/ip.ts';
import { collectIfDue, IdleGc } from '../io/idle-gc.ts';
import { Arena } from '../io/linux/arena.ts';
import type { SendCalls } from '../io/linux/datagram-queue.ts';
import { clearWakeUp, Epoll } from '../io/linux/epoll.ts';
import { errno, readAt, sendmmsg, sendmsg, writeAt, writev } from '../io/linux/ffi.ts';
import { TableFile, type TableFilePlace } from '../io/linux/table-file.ts';
import { LINUX_SOCKETS, type SendingSockets, VxlanReceiver } from '../io/linux/vxlan-socket.ts';
import { ALLOWANCES, Governor } from '../io/priority/governor.ts';
import { monotonicMs } from './capture/capture-memory.ts';
import type {
  DataPlaneEvent,
  DataPlaneNotice,
  DataPlaneRequest,
  DataPlaneWorkerData,
} from './commands.ts';
import type { TapCalls } from './port-writer.ts';
import { JOINER_BYTES } from './secure/pieces.ts';

/** Size of the preallocated memory for all buffers of a packet thread, with room to spare. */
export const ARENA_BYTES: number = 1792 * 1024 + JOINER_BYTES;
/** Time on CLOCK_MONOTONIC at which `performance.now` began. Its first use is slow, so it comes first. */
const TIME_ORIGIN_MS = -performance.now() + monotonicMs();

export interface PacketCalls extends TapCalls, SendCalls {
  readonly read: (fd: number, address: number, length: number) => number;
}

/** Link of a packet thread to its control thread. */
export interface ControlLink {
  /** Descriptor that is readable from a message until {@link clearWakeUp}. */
  readonly wakeFd: number;
  clearWakeUp(): void;
  /** Returns undefined if no message waits. */
  receive(): DataPlaneRequest | DataPlaneNotice | undefined;
  post(event: DataPlaneEvent): void;
}

/** Everything by which a packet thread reaches the kernel and its control thread. */
export interface PacketIo {
  readonly arena: Arena;
  readonly epoll: Omit<Public<Epoll>, 'close'>;
  readonly receiver: Public<VxlanReceiver>;
  readonly sockets: SendingSockets;
  readonly calls: PacketCalls;
  readonly control: ControlLink;
  tableAt(place: TableFilePlace): Pick<TableFile, 'memory' | 'reserve' | 'release'>;
  /** Returns the low 32 bits of CLOCK_MONOTONIC in microseconds, as the BPF programs read it. */
  readonly nowUs: () => number;
  readonly priority: Pick<Governor, 'pace'>;
  /** Called in each second that has few packets. */
  idle(): void;
  close(): void;
}

/** Startup message of a packet thread's worker. */
export interface WorkerStart extends DataPlaneWorkerData {
  readonly wakeFd: number;
  readonly channel: MessagePort;
}

export function linuxPacketIo({ sockets, vtepAddress, wakeFd, channel }: WorkerStart): PacketIo {
  const arena = new Arena(ARENA_BYTES);
  const receiver = new VxlanReceiver(arena, sockets, isIpv6(vtepAddress));
  const epoll = new Epoll(arena);
  const counter = arena.allocate(8);
  const heap = new IdleGc();
  return {
    arena,
    epoll,
    receiver,
    sockets: LINUX_SOCKETS,
    calls: { read: readAt, write: writeAt, writev, sendmsg, sendmmsg, errno },
    control: {
      wakeFd,
      clearWakeUp: () => clearWakeUp(arena, wakeFd, counter),
      receive: () => receiveMessageOnPort(channel)?.message,
      post: (event) => channel.postMessage(event),
    },
    tableAt: (place) => new TableFile(place),
    nowUs: () => ((TIME_ORIGIN_MS + performance.now()) * 1000) | 0,
    priority: new Governor(ALLOWANCES.packets),
    // Forwarding allocates nothing, but commands do.
    idle: () => void collectIfDue(heap, 0),
    close() {
      epoll.close();
      channel.close();
      arena.close();
    },
  };
}
