// Timing of the ARP and Neighbor Discovery frames that a node sends unasked. All times are ticks.
// A frame can leave between two ticks, so each interval has one tick more than its RFC demands.

/** Series of announcements (RFC 5227 section 2.3: two, 2 s apart; RFC 4861 section 7.2.6: three, 1 s). */
const ARP_SERIES = { count: 2, ticks: 9 } as const;
const ND_SERIES = { count: 3, ticks: 5 } as const;
/** Interval between probes (RFC 5227 section 2.1.1: 1 to 2 s). Each conflict doubles the interval. */
const PROBE_TICKS = 5;
/** Maximum interval between probes after conflicts (RFC 5227: RATE_LIMIT_INTERVAL, 60 s). */
const PROBE_TICKS_MAX = 241;
/** Maximum number of frames per tick and interface. A second contains at most five ticks. */
const FRAMES_PER_TICK = 2;
/** Maximum number of frames that count against later ticks. Moves thus silence a link for a second. */
const DEBT_MAX = 5 * FRAMES_PER_TICK;

/** Instruction to ask the link whether a host has the address, or to announce the address. */
export interface Frame {
  readonly kind: 'probe' | 'announce';
  readonly address: string;
}

interface Plan {
  readonly kind: Frame['kind'];
  /** Number of frames to send, and of frames sent since the start or the last conflict. */
  wanted: number;
  sent: number;
  conflicts: number;
  notBefore: number;
}

/**
 * Schedule that keeps each address within the RFCs' intervals, and each interface within 10 frames
 * per second. Switches with ARP inspection disable a port that sends more than 15.
 */
export class FrameSchedule {
  /** Plans by address. The map is BOUNDED by the assigned addresses. */
  readonly #plans = new Map<string, Plan>();
  /** Times of the last frames by kind and address. The map is BOUNDED by the frames of a minute. */
  readonly #sentAt = new Map<string, number>();
  /** Frames that count against the budget, by interface. The map is BOUNDED by the interfaces. */
  readonly #spent = new Map<string, number>();
  #now = 0;

  advance(): void {
    this.#now += 1;
    for (const [key, at] of this.#sentAt) {
      if (this.#now - at >= PROBE_TICKS_MAX) this.#sentAt.delete(key);
    }
    for (const [device, spent] of this.#spent) {
      if (spent > FRAMES_PER_TICK) this.#spent.set(device, spent - FRAMES_PER_TICK);
      else this.#spent.delete(device);
    }
  }

  /** Starts a series of announcements. A series in progress continues, and gets no more frames. */
  announce(address: string, delayTicks = 0): void {
    const plan = this.#plan('announce', address, seriesOf(address).count);
    if (plan.sent === plan.wanted) plan.sent = 0;
    plan.notBefore = Math.max(plan.notBefore, this.#now + delayTicks);
  }

  /** Starts the announcements of a move, and returns the first one regardless of the budget. */
  announceMove(address: string, device: string): Frame {
    return this.#send(address, this.#plan('announce', address, seriesOf(address).count), device);
  }

  /** Probes until `count` probes in a row have had no answer. Returns true once that is so. */
  probe(address: string, count: number): boolean {
    const plan = this.#plan('probe', address, count);
    plan.wanted = count;
    return plan.sent >= count && this.#sentAt.get(`probe ${address}`) !== this.#now;
  }

  /** Notes that another host has an address for which this node probes. */
  conflict(address: string): void {
    const plan = this.#plans.get(address);
    if (plan?.kind !== 'probe' || plan.sent === 0) return;
    plan.notBefore = this.#now + Math.min(PROBE_TICKS * 2 ** plan.conflicts, PROBE_TICKS_MAX);
    plan.conflicts += 1;
    plan.sent = 0;
  }

  /** Checks whether a probe for the address has had an answer. */
  isInUse(address: string): boolean {
    return (this.#plans.get(address)?.conflicts ?? 0) > 0;
  }

  cancel(address: string): void {
    this.#plans.delete(address);
  }

  /** Returns the frames of this tick. Repeated announcements are the last to get budget. */
  take(deviceOf: (address: string) => string | undefined): Frame[] {
    const urgency = ({ kind, sent }: Plan): number => (kind === 'probe' ? 1 : sent === 0 ? 2 : 0);
    const due = [...this.#plans].filter(([address, { kind, sent, wanted, notBefore }]) => {
      const interval = kind === 'probe' ? PROBE_TICKS : seriesOf(address).ticks;
      const lastAt = this.#sentAt.get(`${kind} ${address}`) ?? Number.NEGATIVE_INFINITY;
      return sent < wanted && this.#now >= Math.max(notBefore, lastAt + interval);
    });
    return due
      .sort(([, a], [, b]) => urgency(b) - urgency(a))
      .flatMap(([address, plan]) => {
        const device = deviceOf(address);
        if (device === undefined || (this.#spent.get(device) ?? 0) >= FRAMES_PER_TICK) return [];
        return this.#send(address, plan, device);
      });
  }

  /** Returns the plan of an address. Replaces a plan of another kind. */
  #plan(kind: Frame['kind'], address: string, wanted: number): Plan {
    const known = this.#plans.get(address);
    if (known?.kind === kind) return known;
    const plan = { kind, wanted, sent: 0, conflicts: 0, notBefore: 0 };
    this.#plans.set(address, plan);
    return plan;
  }

  #send(address: string, plan: Plan, device: string): Frame {
    plan.sent += 1;
    this.#sentAt.set(`${plan.kind} ${address}`, this.#now);
    this.#spent.set(device, Math.min((this.#spent.get(device) ?? 0) + 1, DEBT_MAX));
    return { kind: plan.kind, address };
  }
}

function seriesOf(address: string): { readonly count: number; readonly ticks: number } {
  return address.includes(':') ? ND_SERIES : ARP_SERIES;
}
