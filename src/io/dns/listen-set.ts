import type { Log } from '../../core/capabilities.ts';
import { formatIp, formatIpPort, type Ip, isIpv6 } from '../../core/ip.ts';
import type { Scope } from '../../dns/zones.ts';
import {
  bind,
  check,
  close,
  EADDRINUSE,
  errno,
  listen,
  SyscallError,
  setsockopt,
  socket,
} from '../linux/ffi.ts';
import {
  AF_INET,
  AF_INET6,
  IPPROTO_IP,
  IPPROTO_IPV6,
  IPV6_V6ONLY,
  ON,
  option,
  SO_RCVBUFFORCE,
  SO_SNDBUFFORCE,
  SOCK_CLOEXEC,
  SOCK_DGRAM,
  SOCK_NONBLOCK,
  SOL_SOCKET,
  socketAddress,
  udpPort,
} from '../linux/udp-socket.ts';
import type { DnsCommand } from './dns-commands.ts';

/** An address that was taken is tried again after so long, then after twice that, and so on. */
const RETRY_MS = 100;
const RETRY_MS_MAX = 5_000;

/** An address to listen on, and for whom. */
export interface DnsListen {
  readonly address: Ip;
  /** 0 lets the kernel choose. */
  readonly port: number;
  readonly scope: Scope;
}

/** How it stands with an address. */
export interface DnsListenState extends DnsListen {
  /** Why it does not listen there; undefined if it does. */
  readonly failure: string | undefined;
}

interface Listen {
  readonly id: number;
  wanted: DnsListen;
  /** The one that it has; undefined as long as it has none. */
  port: number | undefined;
  failure: string | undefined;
}

/**
 * The addresses that the server listens on. Sockets are opened here, where it is known at once whether they
 * can be, and read on the server's thread.
 *
 * BOUNDED by what it is told.
 */
export class ListenSet {
  readonly #log: Log;
  readonly #tell: (command: DnsCommand) => void;
  #listens: Listen[] = [];
  #lastId = 0;
  #retry: NodeJS.Timeout | undefined;
  #retryMs = RETRY_MS;

  /** @param tell - Tells the server's thread. */
  constructor(log: Log, tell: (command: DnsCommand) => void) {
    this.#log = log;
    this.#tell = tell;
  }

  get isEmpty(): boolean {
    return this.#listens.length === 0;
  }

  /** Opens what is new, closes what is not wanted any more. */
  set(wanted: readonly DnsListen[]): void {
    const before = new Set(this.#listens);
    // By the port that was wanted, and by that which the kernel chose.
    const byAddress = new Map(
      this.#listens.flatMap((listen) => [
        [keyOf(listen.wanted), listen],
        [keyOf({ ...listen.wanted, port: listen.port ?? listen.wanted.port }), listen],
      ]),
    );
    this.#listens = wanted.map((one) => {
      const found = byAddress.get(keyOf(one));
      const known = found !== undefined && before.delete(found) ? found : undefined;
      if (known === undefined) {
        return { id: ++this.#lastId, wanted: one, port: undefined, failure: undefined };
      }
      if (known.port !== undefined && !isSameScope(known.wanted.scope, one.scope)) {
        this.#tell({ kind: 'rescope', id: known.id, scope: one.scope });
      }
      known.wanted = one;
      return known;
    });
    for (const { id, port } of before) {
      if (port !== undefined) this.#tell({ kind: 'unlisten', id });
    }
    this.#retryMs = RETRY_MS;
    this.#open();
  }

  /** Takes all sockets for closed. @returns what was wanted */
  forget(): readonly DnsListen[] {
    clearTimeout(this.#retry);
    const wanted = this.#listens.map((listen) => listen.wanted);
    this.#listens = [];
    return wanted;
  }

  /** How it stands with each, in the order in which they were wanted. */
  states(): readonly DnsListenState[] {
    return this.#listens.map(({ wanted, port, failure }) => {
      return { ...wanted, port: port ?? wanted.port, failure };
    });
  }

  #open(): void {
    clearTimeout(this.#retry);
    const closed = this.#listens.filter(({ port }) => port === undefined);
    for (const listen of closed) this.#openOne(listen);
    if (closed.every(({ port }) => port !== undefined)) return;
    this.#retry = setTimeout(() => this.#open(), this.#retryMs).unref();
    this.#retryMs = Math.min(RETRY_MS_MAX, 2 * this.#retryMs);
  }

  #openOne(listen: Listen): void {
    const { address, scope } = listen.wanted;
    const where = formatIpPort(address, listen.wanted.port);
    try {
      const { port, udpFd, tcpFd } = openListenSockets(address, listen.wanted.port);
      if (listen.failure !== undefined)
        this.#log.info({ address: where }, 'DNS address is free now');
      listen.port = port;
      listen.failure = undefined;
      const { id } = listen;
      this.#tell({ kind: 'listen', id, address: formatIp(address), port, scope, udpFd, tcpFd });
    } catch (error) {
      const failure = error instanceof Error ? error.message : String(error);
      if (listen.failure === undefined) {
        this.#log.warn({ address: where, reason: failure }, 'DNS address is taken');
      }
      listen.failure = failure;
    }
  }
}

function isSameScope(a: Scope, b: Scope): boolean {
  return JSON.stringify(a) === JSON.stringify(b);
}

function keyOf({ address, port }: DnsListen): string {
  return formatIpPort(address, port);
}

// asm-generic/socket.h, linux/in.h, linux/in6.h
const SOCK_STREAM = 1;
const SO_REUSEADDR = 2;
const IP_FREEBIND = 15;
const IPV6_FREEBIND = 78;

/**
 * Queries that wait while the thread is kept from its processor, and answers while an interface is: the kernel
 * doubles it for its own bookkeeping, so that 10,000 of them fit, a second's load.
 */
const SOCKET_BUFFER_BYTES = 4 * 1024 * 1024;
/** Ports that are tried where the kernel is to choose one that is free for both protocols. */
const ATTEMPTS_MAX = 16;

/** Connections that wait to be taken over. */
const BACKLOG = 128;

/** The sockets of one address, bound and not yet read from: clients wait from now on. */
export interface ListenSockets {
  readonly udpFd: number;
  readonly tcpFd: number;
  readonly port: number;
}

/**
 * Binds UDP and TCP to the same port of an address, which need not be this host's yet (`IP_FREEBIND`).
 *
 * @param port - 0 lets the kernel choose.
 * @throws {SyscallError} if one of them cannot be bound; then nothing stays open
 */
export function openListenSockets(address: Ip, port: number): ListenSockets {
  for (let attempt = 1; ; attempt += 1) {
    const udpFd = openBound(address, port, 'udp');
    const chosen = udpPort(udpFd);
    try {
      return { udpFd, tcpFd: openBound(address, chosen, 'tcp'), port: chosen };
    } catch (error) {
      close(udpFd);
      if (port !== 0 || attempt === ATTEMPTS_MAX) throw error;
    }
  }
}

function openBound(address: Ip, port: number, protocol: 'udp' | 'tcp'): number {
  const isV6 = isIpv6(address);
  const kind = (protocol === 'udp' ? SOCK_DGRAM : SOCK_STREAM) | SOCK_NONBLOCK | SOCK_CLOEXEC;
  const fd = check(socket(isV6 ? AF_INET6 : AF_INET, kind, 0), 'socket', 'open a socket for DNS');
  if (protocol === 'udp') {
    for (const name of [SO_RCVBUFFORCE, SO_SNDBUFFORCE]) {
      setsockopt(fd, SOL_SOCKET, name, option(SOCKET_BUFFER_BYTES), 4);
    }
  } else setsockopt(fd, SOL_SOCKET, SO_REUSEADDR, ON, 4);
  if (isV6) {
    setsockopt(fd, IPPROTO_IPV6, IPV6_V6ONLY, ON, 4);
    setsockopt(fd, IPPROTO_IPV6, IPV6_FREEBIND, ON, 4);
  } else setsockopt(fd, IPPROTO_IP, IP_FREEBIND, ON, 4);
  const name = socketAddress(address, port);
  const isBound = bind(fd, name, name.length) >= 0;
  if (!isBound || (protocol === 'tcp' && listen(fd, BACKLOG) < 0)) {
    const reason = errno();
    close(fd);
    const hint = reason === EADDRINUSE ? ' (another process uses it)' : '';
    const where = `${protocol.toUpperCase()} ${formatIpPort(address, port)}`;
    throw new SyscallError('bind', `answer DNS on ${where}${hint}`, reason);
  }
  return fd;
}
