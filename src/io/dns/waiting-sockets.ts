import { close, onceReadable } from '../linux/ffi.ts';
import type { DnsCommand } from './dns-commands.ts';

type ListenCommand = Extract<DnsCommand, { readonly kind: 'listen' }>;

interface Waiting {
  command: ListenCommand;
  /** Functions that end the watch over the sockets. */
  readonly cancels: readonly (() => void)[];
}

/** The sockets of a DNS server whose thread has not started. The kernel queues their queries and connections. */
export class WaitingSockets {
  readonly #onQuery: () => void;
  /** Sockets by the id of their command. BOUNDED by the addresses to listen on. */
  readonly #waiting = new Map<number, Waiting>();

  /** @param onQuery - Called when a datagram or a connection waits. */
  constructor(onQuery: () => void) {
    this.#onQuery = onQuery;
  }

  /** Applies a command about sockets in place of the thread. Ignores other commands. */
  apply(command: DnsCommand): void {
    if (command.kind === 'listen') {
      const cancels = [command.udpFd, command.tcpFd].map((fd) => onceReadable(fd, this.#onQuery));
      this.#waiting.set(command.id, { command, cancels });
    } else if (command.kind === 'rescope') {
      const waiting = this.#waiting.get(command.id);
      if (waiting !== undefined) waiting.command = { ...waiting.command, scope: command.scope };
    } else if (command.kind === 'unlisten') {
      const waiting = this.#waiting.get(command.id);
      if (waiting === undefined) return;
      const { udpFd, tcpFd } = this.#release(waiting);
      close(udpFd);
      close(tcpFd);
    }
  }

  /** Gives up all sockets, and returns the commands that pass the sockets to a thread. */
  handOver(): readonly DnsCommand[] {
    return [...this.#waiting.values()].map((waiting) => this.#release(waiting));
  }

  #release({ command, cancels }: Waiting): ListenCommand {
    for (const cancel of cancels) cancel();
    this.#waiting.delete(command.id);
    return command;
  }
}
