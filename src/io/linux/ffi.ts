import { promisify } from 'node:util';
import koffi from 'koffi';

/**
 * Handle of libc, for the system calls that Node.js does not offer. No other module loads native
 * code. Hot paths pass pointers as numbers (`uintptr_t`). The caller must keep a reference to the
 * buffer, because an address does not prevent garbage collection.
 */
const libc = koffi.load('libc.so.6');

type Syscall<Arguments extends unknown[]> = (...args: Arguments) => number;

function declare<Arguments extends unknown[]>(prototype: string): Syscall<Arguments> {
  return libc.func(prototype) as unknown as Syscall<Arguments>;
}

const openFile: Syscall<[path: string, flags: number, mode: number]> = declare(
  'int open(const char *path, int flags, int mode)',
);

/** Calls open(2). `mode` applies only when the call creates a file. */
export function open(path: string, flags: number, mode = 0): number {
  return openFile(path, flags, mode);
}

export const ftruncate: Syscall<[fd: number, length: number]> = declare(
  'int ftruncate(int fd, int64_t length)',
);
export const fallocate: Syscall<[fd: number, mode: number, offset: number, length: number]> =
  declare('int fallocate(int fd, int mode, int64_t offset, int64_t length)');
/** Makes the descriptor `to` refer to the file of `from`, with dup3(2). */
export const dup3: Syscall<[from: number, to: number, flags: number]> = declare(
  'int dup3(int from, int to, int flags)',
);
export const close: Syscall<[fd: number]> = declare('int close(int fd)');
export const lseek: Syscall<[fd: number, offset: number, whence: number]> = declare(
  'int64_t lseek(int fd, int64_t offset, int whence)',
);
export const ioctlBuffer: Syscall<[fd: number, request: number, argument: Uint8Array]> = declare(
  'int ioctl(int fd, unsigned long request, void *argument)',
);
export const ioctlNumber: Syscall<[fd: number, request: number, argument: number]> = declare(
  'int ioctl(int fd, unsigned long request, uintptr_t argument)',
);
export const fcntlBuffer: Syscall<[fd: number, command: number, argument: Uint8Array]> = declare(
  'int fcntl(int fd, int command, void *argument)',
);
/** Moves only the calling thread into a namespace, with setns(2). */
export const setns: Syscall<[fd: number, namespaceType: number]> = declare(
  'int setns(int fd, int nstype)',
);
/** Gives the calling thread its own namespaces, with unshare(2). */
export const unshare: Syscall<[flags: number]> = declare('int unshare(int flags)');
export const mount: Syscall<
  [source: string | null, target: string, type: string | null, flags: number, data: string | null]
> = declare(
  'int mount(const char *source, const char *target, const char *type, unsigned long flags, const char *data)',
);
export const umount2: Syscall<[target: string, flags: number]> = declare(
  'int umount2(const char *target, int flags)',
);
/** Affects only the calling thread if that thread has unshared `CLONE_FS`. */
export const chroot: Syscall<[path: string]> = declare('int chroot(const char *path)');
/** Node's `process.chdir` is unavailable on worker threads. */
export const chdir: Syscall<[path: string]> = declare('int chdir(const char *path)');
export const socket: Syscall<[domain: number, type: number, protocol: number]> = declare(
  'int socket(int domain, int type, int protocol)',
);
/** Creates a pipe with pipe2(2). `pair` receives two 32-bit descriptors. */
export const pipe2: Syscall<[pair: Uint8Array, flags: number]> = declare(
  'int pipe2(void *pair, int flags)',
);
/** Creates connected sockets with socketpair(2). `pair` receives two 32-bit descriptors. */
export const socketpair: Syscall<
  [domain: number, type: number, protocol: number, pair: Uint8Array]
> = declare('int socketpair(int domain, int type, int protocol, void *pair)');
export const bind: Syscall<[fd: number, address: Uint8Array, length: number]> = declare(
  'int bind(int fd, void *address, int length)',
);
export const listen: Syscall<[fd: number, backlog: number]> = declare(
  'int listen(int fd, int backlog)',
);
export const connect: Syscall<[fd: number, address: Uint8Array, length: number]> = declare(
  'int connect(int fd, void *address, int length)',
);
/** Reads a socket option with getsockopt(2). `length` holds the size of `value`. */
export const getsockopt: Syscall<
  [fd: number, level: number, name: number, value: Uint8Array, length: Uint8Array]
> = declare('int getsockopt(int fd, int level, int name, void *value, void *length)');
/** `length` holds a `socklen_t`, which the kernel overwrites. */
export const getsockname: Syscall<[fd: number, address: Uint8Array, length: Uint8Array]> = declare(
  'int getsockname(int fd, void *address, void *length)',
);
export const setsockopt: Syscall<
  [fd: number, level: number, name: number, value: Uint8Array, length: number]
> = declare('int setsockopt(int fd, int level, int name, void *value, int length)');
export const eventfd: Syscall<[initial: number, flags: number]> = declare(
  'int eventfd(unsigned int initial, int flags)',
);
export const epollCreate: Syscall<[flags: number]> = declare('int epoll_create1(int flags)');
export const epollCtl: Syscall<
  [epoll: number, operation: number, fd: number, event: Uint8Array | null]
> = declare('int epoll_ctl(int epfd, int op, int fd, void *event)');
/** Waits for events with epoll_wait(2). `events` is the memory address of the result array. */
export const epollWait: Syscall<
  [epoll: number, events: number, maxEvents: number, timeoutMs: number]
> = declare('int epoll_wait(int epfd, uintptr_t events, int maxevents, int timeout)');
/** Calls read(2) with the buffer given as a memory address. */
export const readAt: Syscall<[fd: number, address: number, length: number]> = declare(
  'int64_t read(int fd, uintptr_t address, uintptr_t length)',
);
/** Calls write(2) with the buffer given as a memory address. */
export const writeAt: Syscall<[fd: number, address: number, length: number]> = declare(
  'int64_t write(int fd, uintptr_t address, uintptr_t length)',
);
/** Calls write(2) with a JavaScript buffer, for code that is not performance-critical. */
export const writeBuffer: Syscall<[fd: number, data: Uint8Array, length: number]> = declare(
  'int64_t write(int fd, void *data, uintptr_t length)',
);
/** Calls writev(2). `vectors` is the address of an iovec array. */
export const writev: Syscall<[fd: number, vectors: number, count: number]> = declare(
  'int64_t writev(int fd, uintptr_t vectors, int count)',
);
/** Calls sendto(2) with JavaScript buffers, for code that is not performance-critical. */
export const sendto: Syscall<
  [
    fd: number,
    data: Uint8Array,
    length: number,
    flags: number,
    address: Uint8Array,
    addressLength: number,
  ]
> = declare(
  'int64_t sendto(int fd, void *data, uintptr_t length, int flags, void *address, int addressLength)',
);
/** Calls sendmsg(2). `message` is the address of a msghdr. */
export const sendmsg: Syscall<[fd: number, message: number, flags: number]> = declare(
  'int64_t sendmsg(int fd, uintptr_t message, int flags)',
);
/** Calls sendmmsg(2). `messages` is the address of an mmsghdr array. */
export const sendmmsg: Syscall<[fd: number, messages: number, count: number, flags: number]> =
  declare('int sendmmsg(int fd, uintptr_t messages, unsigned int count, int flags)');
/** Calls recvmmsg(2) without a timeout. `messages` is the address of an mmsghdr array. */
export const recvmmsg: Syscall<
  [fd: number, messages: number, count: number, flags: number, timeout: 0]
> = declare(
  'int recvmmsg(int fd, uintptr_t messages, unsigned int count, int flags, uintptr_t timeout)',
);
/** Calls recvmsg(2). `message` is the address of a msghdr. */
export const recvmsg: Syscall<[fd: number, message: number, flags: number]> = declare(
  'int64_t recvmsg(int fd, uintptr_t message, int flags)',
);
/** Returns the free memory of all malloc arenas to the kernel, with malloc_trim(3). */
export const mallocTrim: Syscall<[keepBytes: number]> = declare('int malloc_trim(size_t pad)');
export const mallopt: Syscall<[parameter: number, value: number]> = declare(
  'int mallopt(int param, int value)',
);

// Numbers of the pidfd system calls, identical on all architectures (asm-generic/unistd.h). glibc
// has no wrappers for them before 2.36.
const SYS_PIDFD_SEND_SIGNAL = 424;
const SYS_PIDFD_OPEN = 434;
const SYS_PIDFD_GETFD = 438;
const syscall3: Syscall<[number: number, a: number, b: number, c: number]> = declare(
  'long syscall(long number, long a, long b, long c)',
);

const syscall4: Syscall<[number: number, a: number, b: number, c: number, d: number]> = declare(
  'long syscall(long number, long a, long b, long c, long d)',
);

/** Calls pidfd_send_signal(2), which also takes the descriptor of a directory `/proc/PID`. */
export function pidfdSendSignal(pidfd: number, signal: number): number {
  return syscall4(SYS_PIDFD_SEND_SIGNAL, pidfd, signal, 0, 0);
}

/** Calls pidfd_open(2), available since Linux 5.3. */
export function pidfdOpen(pid: number): number {
  return syscall3(SYS_PIDFD_OPEN, pid, 0, 0);
}

/** Duplicates another process's descriptor. Requires Linux 5.6 and CAP_SYS_PTRACE. */
export function pidfdGetfd(pidfd: number, fd: number): number {
  return syscall3(SYS_PIDFD_GETFD, pidfd, fd, 0);
}

/** Number of the bpf system call on this architecture. glibc has no wrapper. */
const SYS_BPF = process.arch === 'x64' ? 321 : 280;
const syscallWithBuffer: Syscall<[number: number, a: number, b: Uint8Array, c: number]> = declare(
  'long syscall(long number, long a, void *b, long c)',
);

/** Calls bpf(2). `attributes` is a `union bpf_attr`, and stays referenced during the call. */
export function bpf(command: number, attributes: Uint8Array): number {
  return syscallWithBuffer(SYS_BPF, command, attributes, attributes.length);
}

/** Calls bpf(2) on a thread of the pool. Resolves to false on failure, without an error number. */
export async function bpfInBackground(command: number, attributes: Uint8Array): Promise<boolean> {
  const { async: start } = syscallWithBuffer as unknown as ReturnType<typeof libc.func>;
  return (await promisify(start)(SYS_BPF, command, attributes, attributes.length)) >= 0;
}

/** Stores a clock's time as a `struct timespec`, with clock_gettime(2). */
export const clockGettime: Syscall<[clock: number, address: number]> = declare(
  'int clock_gettime(int clock, uintptr_t address)',
);

export const madvise: Syscall<[address: number, length: number, advice: number]> = declare(
  'int madvise(uintptr_t address, size_t length, int advice)',
);

export const mlock2: Syscall<[address: number, length: number, flags: number]> = declare(
  'int mlock2(uintptr_t address, size_t length, unsigned int flags)',
);
export const munlock: Syscall<[address: number, length: number]> = declare(
  'int munlock(uintptr_t address, size_t length)',
);

export const schedGetscheduler: Syscall<[threadId: number]> = declare(
  'int sched_getscheduler(int pid)',
);
const setScheduler: Syscall<[threadId: number, policy: number, parameters: Int32Array]> = declare(
  'int sched_setscheduler(int pid, int policy, void *param)',
);

export function schedSetscheduler(threadId: number, policy: number, level: number): number {
  return setScheduler(threadId, policy, Int32Array.of(level));
}

/** Number of ioprio_set(2) on this architecture. glibc has no wrapper. */
const SYS_IOPRIO_SET = process.arch === 'x64' ? 251 : 30;

export function ioprioSet(which: number, who: number, priority: number): number {
  return syscall3(SYS_IOPRIO_SET, which, who, priority);
}

export const munmap: Syscall<[address: number, length: number]> = declare(
  'int munmap(uintptr_t address, size_t length)',
);

/** Returns the address of the first byte. It is valid only while `bytes` is referenced. */
export function addressOf(bytes: Uint8Array): number {
  return Number(koffi.address(bytes));
}

/** Returns a view of memory that another thread of this process has mapped. */
export function viewAt(address: number, length: number): Uint8Array {
  return new Uint8Array(koffi.view(BigInt(address), length));
}

/**
 * Returns the errno of the last failed system call on this thread. In rare cases that is V8's own:
 * a wait for one of its locks leaves EAGAIN.
 */
export function errno(): number {
  return koffi.errno();
}

export const memfdCreate: Syscall<[name: string, flags: number]> = declare(
  'int memfd_create(const char *name, unsigned int flags)',
);

const mmap = libc.func(
  'void *mmap(uintptr_t at, uintptr_t length, int protection, int flags, int fd, int64_t offset)',
) as unknown as (
  at: number,
  length: number,
  protection: number,
  flags: number,
  fd: number,
  offset: number,
) => bigint;
/** Return value of mmap(2) on failure: (void *) -1. */
const MAP_FAILED = 0xffff_ffff_ffff_ffffn;

/** Maps a whole file until the process exits. Throws a {@link SyscallError} on failure. */
export function mapShared(
  length: number,
  protection: number,
  flags: number,
  fd: number,
): Uint8Array {
  const address = mmap(0, length, protection, flags, fd, 0);
  if (address === MAP_FAILED) throw new SyscallError('mmap', 'map a file', errno());
  return new Uint8Array(koffi.view(address, length));
}

/** Maps a whole file at `at` without a JavaScript view. After false, {@link errno} says why. */
export function mapAt(
  at: number,
  length: number,
  protection: number,
  flags: number,
  fd: number,
): boolean {
  return mmap(at, length, protection, flags, fd, 0) === BigInt(at);
}

/** Subset of OpenSSL's EVP interface. Contexts and buffers are passed as memory addresses. */
export interface Evp {
  /** Returns the address of the AES-256-GCM cipher, from EVP_aes_256_gcm(3). */
  readonly aes256Gcm: () => number;
  /** Creates a cipher context with EVP_CIPHER_CTX_new(3). Returns 0 on failure. */
  readonly newContext: () => number;
  readonly freeContext: (context: number) => void;
  /** Calls EVP_CipherInit_ex(3) without an engine. Returns 1 on success and 0 on failure. */
  readonly init: (
    context: number,
    cipher: number,
    engine: number,
    key: number,
    iv: number,
    encrypt: number,
  ) => number;
  /** Sends a control command to a cipher context with EVP_CIPHER_CTX_ctrl(3). */
  readonly control: (context: number, type: number, length: number, argument: number) => number;
  /** Calls EVP_CIPHER_CTX_set_params(3). `params` is the address of an OSSL_PARAM array. */
  readonly setParams: (context: number, params: number) => number;
  /** Encrypts or decrypts data with EVP_Cipher(3). Returns a negative number on failure. */
  readonly cipher: (context: number, output: number, input: number, length: number) => number;
}

/**
 * Loads a shared `library`, or Node's own OpenSSL for null. Returns undefined if it is missing or
 * lacks the EVP functions of OpenSSL 3.
 */
export function loadEvp(library: string | null): Evp | undefined {
  try {
    // Without `deep`, the library's internal calls would go to the same symbols in Node's OpenSSL.
    const code = library === null ? koffi.load(null) : koffi.load(library, { deep: true });
    const functions = {
      aes256Gcm: code.func('uintptr_t EVP_aes_256_gcm()'),
      newContext: code.func('uintptr_t EVP_CIPHER_CTX_new()'),
      freeContext: code.func('void EVP_CIPHER_CTX_free(uintptr_t context)'),
      init: code.func(
        'int EVP_CipherInit_ex(uintptr_t context, uintptr_t cipher, uintptr_t engine, uintptr_t key, uintptr_t iv, int encrypt)',
      ),
      control: code.func(
        'int EVP_CIPHER_CTX_ctrl(uintptr_t context, int type, int length, uintptr_t argument)',
      ),
      setParams: code.func('int EVP_CIPHER_CTX_set_params(uintptr_t context, uintptr_t params)'),
      cipher: code.func(
        'int EVP_Cipher(uintptr_t context, uintptr_t output, uintptr_t input, unsigned int length)',
      ),
    };
    return functions as unknown as Evp;
  } catch {
    return undefined; // The FFI library Koffi throws if the shared library or a symbol is missing.
  }
}

/** Values of errno that weft distinguishes (asm-generic/errno*.h). */
export const ENOENT = 2;
export const EINTR = 4;
export const EIO = 5;
export const EAGAIN = 11;
export const EBUSY = 16;
export const EEXIST = 17;
export const EINVAL = 22;
export const ENOSYS = 38;
export const EMSGSIZE = 90;
export const EOPNOTSUPP = 95;
export const EADDRINUSE = 98;

const ERRNO_NAMES: ReadonlyMap<number, string> = new Map(
  Object.entries(koffi.os.errno).map(([name, code]) => [code, name]),
);

/** Returns the name of an errno value, such as `EIO`. */
export function errorName(error: number): string {
  return ERRNO_NAMES.get(error) ?? `errno ${error}`;
}

/** Unexpected failure of a system call. `code` is the errno's name, as in Node's errors. */
export class SyscallError extends Error {
  override readonly name = 'SyscallError';
  readonly code: string;
  readonly syscall: string;

  /** @param reason - Explanation by the kernel, if it gave one. */
  constructor(syscall: string, detail: string, error: number, reason = '') {
    const code = errorName(error);
    super(`Cannot ${detail}: ${syscall} failed with ${code}${reason && ` (${reason})`}`);
    this.code = code;
    this.syscall = syscall;
  }
}

/** Returns `result`, or throws a `SyscallError` if it is negative. `detail` follows "Cannot". */
export function check(result: number, syscall: string, detail: string): number {
  if (result < 0) throw new SyscallError(syscall, detail, errno());
  return result;
}

/**
 * Calls `onReadable` once, when a socket has data, a connection or an error. Reads nothing, and
 * does not keep the process alive.
 *
 * @returns a function that cancels the watch. Call it before closing the socket. Keep a reference
 *   to it, or the garbage collector cancels the watch.
 */
export function onceReadable(fd: number, onReadable: () => void): () => void {
  let pending: NodeJS.Immediate | undefined;
  const handle = koffi.node.poll(fd, { readable: true }, () => {
    handle.close();
    // Defer the callback, because Node.js runs no microtasks after a callback from Koffi.
    pending = setImmediate(onReadable);
  });
  handle.unref();
  return () => {
    clearImmediate(pending);
    handle.close();
  };
}
