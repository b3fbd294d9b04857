import { directionOf, isPeerCrossing } from '../../../../dataplane/capture/capture-hooks.ts';
import type { CaptureRecords } from '../../../../dataplane/capture/capture-ring.ts';
import { DROP_REASONS } from '../../../../dataplane/counters.ts';
import type { DataPlane, RunningCapture } from '../../../../dataplane/data-plane.ts';
import { LocalApiError } from '../../../../node/common/local-api-error.ts';
import { pause } from '../../../../node/common/pause.ts';
import {
  STEPS_MAX,
  type TraceStep,
  type WatchedFlow,
} from '../../../../protocol/messages/trace-messages.ts';
import { REPLY_TIMEOUT_MS_MAX } from '../../../../protocol/messages/trace-types.ts';
import { type CaptureNames, tooManyCaptures } from '../capture-target.ts';
import { describeFrame } from './trace-frame.ts';
import { isComplete } from './trace-outcome.ts';

/** Timeout of a watch whose caller has gone. Exceeds the longest trace with its queries. */
const WATCH_TIMEOUT_MS = 2 * REPLY_TIMEOUT_MS_MAX;
/** Interval between two reads of the ring while a trace waits. Packet threads never signal. */
const READ_INTERVAL_MS = 5;
/** Maximum size of a captured frame, which fits an ICMPv6 error about the traced packet. */
const SNAPLEN = 256;
/** Direction of a frame that enters the switch, as in pcapng. */
const INBOUND = 1;

export interface TraceWatchesDeps {
  readonly dataPlane: Pick<DataPlane, 'capture'>;
  readonly names: () => CaptureNames;
  /** Returns the name of the rule with a number of this node's data plane. */
  readonly ruleName: (rule: number) => string;
}

/** Step that a node reports. The tracing node adds the node's name. */
export type OwnStep = Omit<TraceStep, 'node'>;

interface Watch {
  readonly capture: RunningCapture;
  readonly timer: NodeJS.Timeout;
  /** Steps so far. The list is BOUNDED by {@link STEPS_MAX}. */
  readonly steps: OwnStep[];
  firstUs: number | undefined;
}

/** Captures by which this node observes the packets of running traces. */
export class TraceWatches {
  readonly #deps: TraceWatchesDeps;
  /** Watches by the ID of their trace. The map is BOUNDED by the limit on captures. */
  readonly #watches = new Map<string, Watch>();

  constructor(deps: TraceWatchesDeps) {
    this.#deps = deps;
  }

  /** Observes a flow, once per trace. Throws a `LocalApiError` if too many captures run. */
  async start(id: string, { vni, backendVni = vni, clientPort }: WatchedFlow): Promise<void> {
    if (this.#watches.has(id)) return;
    const filter = { scopes: [...new Set([vni, backendVni])], clientPort, snaplen: SNAPLEN };
    const capture = await this.#deps.dataPlane.capture(filter).catch(() => {
      throw tooManyCaptures();
    });
    const timer = setTimeout(() => void this.end(id).catch(() => {}), WATCH_TIMEOUT_MS).unref();
    this.#watches.set(id, { capture, timer, steps: [], firstUs: undefined });
  }

  /** Waits until this node has dropped the packet or has returned its reply, or until `signal` aborts. */
  async complete(id: string, signal: AbortSignal): Promise<void> {
    while (!signal.aborted && !isComplete(this.#read(this.#find(id)))) {
      await pause(READ_INTERVAL_MS, signal);
    }
  }

  /** Ends a watch, and returns its steps. */
  async end(id: string): Promise<readonly OwnStep[]> {
    const watch = this.#find(id);
    this.#watches.delete(id);
    clearTimeout(watch.timer);
    await watch.capture.stop();
    return this.#read(watch);
  }

  #find(id: string): Watch {
    const watch = this.#watches.get(id);
    if (watch === undefined)
      throw new LocalApiError(404, 'its agent has restarted during the trace');
    return watch;
  }

  #read(watch: Watch): readonly OwnStep[] {
    const { steps, capture } = watch;
    const { ring } = capture;
    while (ring.next()) {
      const packet = describeFrame(ring.frame);
      if (packet === undefined || steps.length + 2 > STEPS_MAX) continue;
      watch.firstUs ??= ring.timeUs;
      const elapsedUs = Math.round(ring.timeUs - watch.firstUs);
      const step = { elapsedUs, ...this.#partyOf(ring), ...packet };
      const isInbound = directionOf(ring.crossing) === INBOUND;
      steps.push({ ...step, action: isInbound ? 'received' : 'sent' });
      if (ring.rule !== 0)
        steps.push({
          ...step,
          action: 'dropped',
          reason: 'rule',
          rule: this.#deps.ruleName(ring.rule),
        });
      else if (ring.drop !== 0)
        steps.push({ ...step, action: 'dropped', reason: DROP_REASONS[ring.drop - 1] });
    }
    ring.release();
    return steps;
  }

  #partyOf({ crossing, point }: CaptureRecords): Pick<TraceStep, 'side' | 'name'> {
    const { peers, ports } = this.#deps.names();
    if (isPeerCrossing(crossing)) {
      return { side: 'node', name: peers.find(({ slot }) => slot === point)?.name ?? 'unknown' };
    }
    return { side: 'task', name: ports.find(({ portId }) => portId === point)?.name ?? 'unknown' };
  }
}
