import { type Backoff, backoffMs } from '../../../core/backoff.ts';
import type { Log } from '../../../core/capabilities.ts';
import { errorText } from '../../../core/coded-error.ts';
import { isSameJson } from '../../../core/json-values.ts';
import { formatIp, formatIpPort, type Ip, isIpv6 } from '../../../core/net/ip.ts';
import type { Scope } from '../../../dns/zones.ts';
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
} from '../../../io/linux/ffi.ts';
import {
  AF_INET,
  AF_INET6,
  SO_SNDBUFFORCE,
  SOCK_CLOEXEC,
  SOCK_DGRAM,
  SOCK_NONBLOCK,
  SOCK_STREAM,
  SOL_SOCKET,
} from '../../../io/linux/kernel-constants.ts';
import {
  IPPROTO_IP,
  IPPROTO_IPV6,
  IPV6_V6ONLY,
  ON,
  option,
  SO_RCVBUFFORCE,
  socketAddress,
  udpPort,
} from '../../../io/linux/udp-socket.ts';
import type { DnsCommand } from './dns-commands.ts';

/** Delays between attempts to bind an address. */
const RETRY: Backoff = [100, 5_000];

// Constants from asm-generic/socket.h, linux/in.h and linux/in6.h.
const SO_REUSEADDR = 2;
const IP_FREEBIND = 15;
const IPV6_FREEBIND = 78;

/**
 * Size of the DNS server's UDP receive and send buffers, which absorb stalls of the thread or an
 * interface. The kernel doubles the value for its bookkeeping. A buffer then holds 10,000
 * datagrams, or one second of load.
 */
const SOCKET_BUFFER_BYTES = 4 * 1024 * 1024;
/** Maximum number of kernel-chosen ports to try until a port is free for both UDP and TCP. */
const ATTEMPTS_MAX = 16;

/** Maximum number of TCP connections that wait for accept(2). */
const BACKLOG = 128;

/** Listen address, and the origin of its clients: one overlay network, or the host. */
export interface DnsListen {
  readonly address: Ip;
  /** Port number. With 0, the kernel chooses a free port. */
  readonly port: number;
  readonly scope: Scope;
}

/** Listen address of the DNS server, with its bound port or its bind error. */
export interface DnsListenState extends DnsListen {
  /** Reason why the address could not be bound. Undefined while the server listens. */
  readonly failure: string | undefined;
}

interface Listen {
  readonly id: number;
  wanted: DnsListen;
  /** Port to which the DNS listen sockets are bound. Undefined until the sockets are open. */
  port: number | undefined;
  failure: string | undefined;
}

/** Bound sockets of one address. The kernel queues their input until the DNS thread reads it. */
interface ListenSockets {
  readonly udpFd: number;
  readonly tcpFd: number;
  readonly port: number;
}

/**
 * Listen sockets, BOUNDED by the configured addresses. The main thread opens them, so bind errors
 * are known immediately. The DNS thread reads them.
 */
export class ListenSet {
  readonly #log: Log;
  readonly #send: (command: DnsCommand) => void;
  #listens: Listen[] = [];
  #lastId = 0;
  #retry: NodeJS.Timeout | undefined;
  #failures = 0;

  constructor(log: Log, send: (command: DnsCommand) => void) {
    this.#log = log;
    this.#send = send;
  }

  get isEmpty(): boolean {
    return this.#listens.length === 0;
  }

  /** Opens sockets for new addresses, and closes those of addresses that are not listed. */
  set(wanted: readonly DnsListen[]): void {
    const before = new Set(this.#listens);
    // Index each existing listen address twice: by its requested port and by its bound port.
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
      if (known.port !== undefined && !isSameJson(known.wanted.scope, one.scope)) {
        this.#send({ kind: 'rescope', id: known.id, scope: one.scope });
      }
      known.wanted = one;
      return known;
    });
    for (const { id, port } of before) {
      if (port !== undefined) this.#send({ kind: 'unlisten', id });
    }
    this.#failures = 0;
    this.#open();
  }

  /** Forgets all addresses without closing their sockets, and returns them for a new `set`. */
  forget(): readonly DnsListen[] {
    clearTimeout(this.#retry);
    const wanted = this.#listens.map((listen) => listen.wanted);
    this.#listens = [];
    return wanted;
  }

  /** Returns the bound port or the bind error of each address, in the configured order. */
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
    this.#failures += 1;
    this.#retry = setTimeout(() => this.#open(), backoffMs(RETRY, this.#failures)).unref();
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
      this.#send({ kind: 'listen', id, address: formatIp(address), port, scope, udpFd, tcpFd });
    } catch (error) {
      const failure = errorText(error);
      if (listen.failure === undefined) {
        this.#log.warn({ address: where, reason: failure }, 'DNS address is taken');
      }
      listen.failure = failure;
    }
  }
}

function keyOf({ address, port }: DnsListen): string {
  return formatIpPort(address, port);
}

/**
 * Binds UDP and TCP to the same port, a free one for 0. The host need not have the address yet
 * (`IP_FREEBIND`). A failure throws a `SyscallError` and leaves no socket open.
 */
function openListenSockets(address: Ip, port: number): ListenSockets {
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
