import { fstatSync, statSync } from 'node:fs';
import {
  check,
  close,
  EBUSY,
  EINVAL,
  errno,
  ioctlBuffer,
  ioctlNumber,
  open,
  SyscallError,
} from './ffi.ts';
import { O_CLOEXEC } from './kernel-constants.ts';

// Constants from linux/if_tun.h and asm-generic/fcntl.h.
const O_RDWR = 0x2;
const O_NONBLOCK = 0x800;
const TUNSETIFF = 0x4004_54ca;
const TUNGETIFF = 0x8004_54d2;
const TUNGETDEVNETNS = 0x54e3;
const TUNSETPERSIST = 0x4004_54cb;
const TUNSETOFFLOAD = 0x4004_54d0;
const TUNSETVNETHDRSZ = 0x4004_54d8;
const IFF_TAP = 0x0002;
const IFF_MULTI_QUEUE = 0x0100;
const IFF_NO_PI = 0x1000;
const IFF_VNET_HDR = 0x4000;
const TUN_F_CSUM = 0x01;
const TUN_F_TSO4 = 0x02;
const TUN_F_TSO6 = 0x04;
const TUN_F_USO4 = 0x20;
const TUN_F_USO6 = 0x40;
const IFREQ_BYTES = 40;
const IFNAME_BYTES_MAX = 15;

/** Size of the `struct virtio_net_hdr` in front of every frame of a TAP that weft opened. */
export const VNET_HEADER_BYTES = 10;

/** Protocols for which the kernel and the TAP's reader exchange GSO packets (superframes). */
export interface TapOffloads {
  readonly tcp: boolean;
  readonly udp: boolean;
}

/** Descriptors of an open TAP, one per queue, and its offloads. */
export interface TapQueues {
  readonly fds: readonly number[];
  readonly offloads: TapOffloads;
}

/**
 * Offload combinations for TUNSETOFFLOAD, best first. USO requires Linux 6.2 or a backport. The
 * kernel accepts USO only for both address families together.
 */
const OFFLOAD_SETS: readonly (TapOffloads & { readonly flags: number })[] = [
  {
    flags: TUN_F_CSUM | TUN_F_TSO4 | TUN_F_TSO6 | TUN_F_USO4 | TUN_F_USO6,
    tcp: true,
    udp: true,
  },
  { flags: TUN_F_CSUM | TUN_F_TSO4 | TUN_F_TSO6, tcp: true, udp: false },
  { flags: TUN_F_CSUM, tcp: false, udp: false },
  { flags: 0, tcp: false, udp: false },
];

/**
 * Opens or creates the TAP `device` in the calling thread's network namespace. Frames carry a
 * virtio-net header, and the reader handles checksums and segmentation (TSO, USO).
 *
 * @param device - Interface name, at most 15 bytes.
 * @param queues - Number of queues, at least 1. The kernel spreads flows over them. An existing
 *   single-queue device is opened with one queue.
 * @param isPersistent - True if the TAP outlives its descriptors, so that the next agent can reopen
 *   the TAP by name.
 * @returns the non-blocking descriptors, one per queue; valid on every thread
 * @throws {SyscallError} if another process holds the device (EBUSY) or the device cannot be
 *   created
 */
export function openTap(device: string, queues: number, isPersistent = true): TapQueues {
  if (device.length === 0 || Buffer.byteLength(device) > IFNAME_BYTES_MAX) {
    throw new RangeError(
      `Cannot name a TAP ${JSON.stringify(device)}: expected 1 to ${IFNAME_BYTES_MAX} bytes`,
    );
  }
  const isMulti = queues > 1;
  const first = openQueue(device, isMulti);
  // An existing TAP refuses a different multiqueue flag, so retry with the opposite one.
  const { fd, offloads } = first ?? mustOpenQueue(device, !isMulti);
  const fds = [fd];
  try {
    setPersistent(fd, device, isPersistent);
    while (first !== undefined && fds.length < queues) fds.push(mustOpenQueue(device, isMulti).fd);
    return { fds, offloads };
  } catch (error) {
    for (const fd of fds) close(fd);
    throw error;
  }
}

interface TapQueue {
  readonly fd: number;
  readonly offloads: TapOffloads;
}

function mustOpenQueue(device: string, isMulti: boolean): TapQueue {
  const queue = openQueue(device, isMulti);
  if (queue !== undefined) return queue;
  throw new SyscallError(
    'TUNSETIFF',
    `open the TAP ${device} (it is another kind of device)`,
    EINVAL,
  );
}

/** Returns undefined if the device exists with a different type or queue mode. */
function openQueue(device: string, isMulti: boolean): TapQueue | undefined {
  const fd = check(
    open('/dev/net/tun', O_RDWR | O_NONBLOCK | O_CLOEXEC),
    'open',
    'open /dev/net/tun',
  );
  try {
    if (attachQueue(fd, device, isMulti)) return { fd, offloads: setUpQueue(fd, device) };
  } catch (error) {
    close(fd);
    throw error;
  }
  close(fd);
  return undefined;
}

function attachQueue(fd: number, device: string, isMulti: boolean): boolean {
  const ifreq = new Uint8Array(IFREQ_BYTES);
  ifreq.set(new TextEncoder().encode(device));
  const flags = IFF_TAP | IFF_NO_PI | IFF_VNET_HDR | (isMulti ? IFF_MULTI_QUEUE : 0);
  new DataView(ifreq.buffer).setUint16(16, flags, true);
  if (ioctlBuffer(fd, TUNSETIFF, ifreq) >= 0) return true;
  const reason = errno();
  if (reason === EINVAL) return false;
  const holder = reason === EBUSY ? ' (another process, or another kind of device, holds it)' : '';
  throw new SyscallError('TUNSETIFF', `open the TAP ${device}${holder}`, reason);
}

function setUpQueue(fd: number, device: string): TapOffloads {
  const headerSize = new Uint8Array(4);
  new DataView(headerSize.buffer).setUint32(0, VNET_HEADER_BYTES, true);
  check(ioctlBuffer(fd, TUNSETVNETHDRSZ, headerSize), 'TUNSETVNETHDRSZ', `set up ${device}`);
  return negotiateOffloads(fd, device);
}

function setPersistent(fd: number, device: string, isPersistent: boolean): void {
  check(ioctlNumber(fd, TUNSETPERSIST, Number(isPersistent)), 'TUNSETPERSIST', `keep ${device}`);
}

/**
 * Adopts a TAP queue that an earlier agent opened. Reapplies the settings of {@link openTap},
 * because that agent may have been another version.
 *
 * @param device - Expected interface name. Undefined accepts any name, for a device that may have
 *   been renamed.
 * @returns undefined if `fd` does not belong to that device
 * @throws {SyscallError} if the kernel refuses the settings
 */
export function adoptTap(
  fd: number,
  device: string | undefined,
  isPersistent = true,
): AdoptedQueue | undefined {
  const interfaceOf = readInterface(fd);
  if (interfaceOf === undefined) return undefined; // EBADFD: the TAP device was deleted.
  const { name, flags } = interfaceOf;
  if (device !== undefined && name !== device) return undefined;
  setPersistent(fd, name, isPersistent);
  return { offloads: setUpQueue(fd, name), isSingle: (flags & IFF_MULTI_QUEUE) === 0 };
}

/** Properties of a TAP queue that {@link adoptTap} took over from an earlier agent. */
export interface AdoptedQueue {
  readonly offloads: TapOffloads;
  /** True if the TAP was created without multiqueue support. */
  readonly isSingle: boolean;
}

/** Returns the current name of the TAP, in any namespace, or undefined if it was deleted. */
export function tapName(fd: number): string | undefined {
  return readInterface(fd)?.name;
}

/** Opens the TAP's namespace (Linux 5.5), for the caller to close. Throws for a deleted TAP. */
export function openTapNamespace(fd: number): number {
  return check(ioctlNumber(fd, TUNGETDEVNETNS, 0), 'TUNGETDEVNETNS', 'find the namespace of a TAP');
}

/**
 * Runs `work` with a TAP's name and the path of its namespace, unless the TAP is gone or just moving.
 * The path is undefined for this thread's namespace.
 */
export async function withTapPlace(
  fd: number,
  work: (name: string, netnsPath: string | undefined) => Promise<void>,
): Promise<void> {
  const [name, netnsFd] = [tapName(fd), ioctlNumber(fd, TUNGETDEVNETNS, 0)];
  if (netnsFd < 0) return;
  try {
    const isOwn = fstatSync(netnsFd).ino === statSync('/proc/self/ns/net').ino;
    if (name && name === tapName(fd))
      await work(name, isOwn ? undefined : `/proc/self/fd/${netnsFd}`);
  } finally {
    close(netnsFd);
  }
}

function readInterface(fd: number): { readonly name: string; readonly flags: number } | undefined {
  const ifreq = new Uint8Array(IFREQ_BYTES);
  if (ioctlBuffer(fd, TUNGETIFF, ifreq) < 0) return undefined;
  const name = new TextDecoder().decode(ifreq.subarray(0, ifreq.indexOf(0)));
  return { name, flags: new DataView(ifreq.buffer).getUint16(16, true) };
}

/**
 * Enables the best set of TAP offloads that the kernel supports. Without offloads, packets arrive
 * segmented, which is slower.
 *
 * @param ioctl - System call, which tests replace to simulate older kernels.
 * @returns the enabled offloads, for both reading and writing. Some kernel releases nevertheless
 *   refuse written GSO packets with EINVAL.
 * @throws {SyscallError} if the kernel refuses even a request for no offloads
 */
export function negotiateOffloads(
  fd: number,
  device: string,
  ioctl: typeof ioctlNumber = ioctlNumber,
): TapOffloads {
  for (const { flags, tcp, udp } of OFFLOAD_SETS) {
    if (ioctl(fd, TUNSETOFFLOAD, flags) >= 0) return { tcp, udp };
  }
  throw new SyscallError('TUNSETOFFLOAD', `set the offloads of ${device}`, errno());
}

/** Clears the persistent flag, so that the device goes away with its last descriptor. */
export function releaseTap(fd: number): void {
  ioctlNumber(fd, TUNSETPERSIST, 0); // The ioctl fails harmlessly for a deleted TAP.
}

/** Closes the descriptors of a TAP. A persistent device remains. */
export function closeTap(fds: readonly number[]): void {
  for (const fd of fds) close(fd);
}
