import type { Scope } from '../../core/scope.ts';
import type { Json } from '../../core/store.ts';
import { type EndpointRecord, readEndpointRecord, writeEndpointRecord } from './announcements.ts';

/** Percentage of its weight with which a backend starts, and by which the weight rises per step. */
const STEP_PERCENT = 10;
const STEPS: number = 100 / STEP_PERCENT - 1;

export interface SlowStartDeps {
  readonly scope: Scope;
  readonly announce: (key: string, value: Json | undefined) => void;
  readonly durationMsOf: (serviceId: string) => number | undefined;
  /** Checks whether the agent is still restoring the endpoints from before its start. */
  readonly isRestoring: () => boolean;
}

interface Backend {
  record: EndpointRecord;
  ramp: number;
  cancelStep?: () => void;
}

/**
 * Slow start of this node's backends. Adds a rising percentage to the announcement of an endpoint
 * that becomes active. Only the endpoint's node measures time, so all nodes use the same weight,
 * whatever their clocks say and whenever they started.
 */
export class SlowStart {
  readonly #deps: SlowStartDeps;
  /** Active endpoints by their key. The map is BOUNDED by the endpoints of this node. */
  readonly #backends = new Map<string, Backend>();

  constructor(deps: SlowStartDeps) {
    this.#deps = deps;
  }

  /** Announces an endpoint with the progress of its slow start. Undefined withdraws the endpoint. */
  announce(key: string, value: Json | undefined): void {
    const record = value === undefined ? undefined : readEndpointRecord(value);
    const known = this.#backends.get(key);
    if (record?.state === 'active' && record.serviceId === known?.record.serviceId) {
      known.record = record;
      this.#publish(key, known);
      return;
    }
    known?.cancelStep?.();
    if (record?.state === 'active') {
      this.#start(key, record);
      return;
    }
    this.#backends.delete(key);
    this.#deps.announce(key, value);
  }

  #start(key: string, record: EndpointRecord): void {
    const { scope, durationMsOf, isRestoring } = this.#deps;
    const durationMs = isRestoring() ? undefined : durationMsOf(record.serviceId);
    const backend: Backend = { record, ramp: durationMs === undefined ? 100 : STEP_PERCENT };
    this.#backends.set(key, backend);
    const step = (): void => {
      this.#publish(key, backend);
      if (durationMs === undefined || backend.ramp === 100) return;
      backend.cancelStep = scope.after(durationMs / STEPS, () => {
        backend.ramp += STEP_PERCENT;
        step();
      });
    };
    step();
  }

  #publish(key: string, { record, ramp }: Backend): void {
    this.#deps.announce(key, writeEndpointRecord(ramp < 100 ? { ...record, ramp } : record));
  }
}
