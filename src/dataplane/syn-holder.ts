import type { DataPlaneCommand } from './commands.ts';
import { HeldSyns, type HoldEvent, type ReleasedSyn } from './held-syns.ts';
import type { WaitingClients } from './waiting-clients.ts';

/** Interval between tries of backends that refuse. The kernel reports no event for a new listener. */
const TRY_INTERVAL_MS = 50;

/**
 * The control thread's part of holding. Connects the held SYNs to the packet threads and to a timer,
 * which runs only while a SYN is held.
 */
export class SynHolder implements WaitingClients {
  readonly syns: HeldSyns = new HeldSyns();
  readonly #send: (commands: readonly ReleasedSyn[]) => void;
  /** Time until which datagrams count as a waiting client, by service ID. BOUNDED by the services. */
  readonly #datagramsUntilMs = new Map<string, number>();
  /** Callbacks of {@link watch}. The set is BOUNDED by the parts of a node. */
  readonly #watchers = new Set<(serviceId: string) => void>();
  #timer: NodeJS.Timeout | undefined;
  #isClosed = false;

  /** @param send - Sends commands to a packet thread, after all earlier table changes. */
  constructor(send: (commands: readonly ReleasedSyn[]) => void) {
    this.#send = send;
  }

  counts(): ReadonlyMap<string, number> {
    this.#forgetDatagrams();
    const counts = this.syns.counts();
    for (const id of this.#datagramsUntilMs.keys()) counts.set(id, (counts.get(id) ?? 0) + 1);
    return counts;
  }

  watch(onWaiting: (serviceId: string) => void): () => void {
    this.#watchers.add(onWaiting);
    return () => this.#watchers.delete(onWaiting);
  }

  receive(event: HoldEvent): void {
    if (this.#isClosed) return;
    const nowMs = performance.now();
    if (event.kind === 'accepted') {
      this.#release(this.syns.accept(event.client, nowMs));
      return;
    }
    const { serviceId } = event;
    this.#forgetDatagrams();
    const hadClients = this.#hasClients(serviceId);
    if (event.kind === 'datagram') this.#datagramsUntilMs.set(serviceId, nowMs + event.holdMs);
    else {
      this.#release(this.syns.hold(event, nowMs));
      this.#timer ??= setInterval(() => this.#advance(), TRY_INTERVAL_MS);
    }
    if (hadClients || !this.#hasClients(serviceId)) return;
    for (const onWaiting of this.#watchers) onWaiting(serviceId);
  }

  /** Tries the backends of the services that `commands` change. Call after sending the commands. */
  follow(commands: readonly DataPlaneCommand[]): void {
    if (this.syns.size === 0) return;
    const changed = commands.flatMap((command) =>
      command.kind === 'setService' ? (command.service.serviceId ?? []) : [],
    );
    for (const id of new Set(changed))
      this.#release(this.syns.changeBackends(id, performance.now()));
  }

  /** Stops the timer. The clients of held SYNs retransmit them to the next agent. */
  close(): void {
    this.#isClosed = true;
    clearInterval(this.#timer);
  }

  #hasClients(serviceId: string): boolean {
    return this.syns.has(serviceId) || this.#datagramsUntilMs.has(serviceId);
  }

  #advance(): void {
    this.#release(this.syns.advance(performance.now()));
    if (this.syns.size > 0) return;
    clearInterval(this.#timer);
    this.#timer = undefined;
  }

  #release(commands: readonly ReleasedSyn[]): void {
    if (commands.length > 0) this.#send(commands);
  }

  #forgetDatagrams(): void {
    for (const [id, untilMs] of this.#datagramsUntilMs) {
      if (untilMs <= performance.now()) this.#datagramsUntilMs.delete(id);
    }
  }
}
