import type { Hono } from 'hono';
import { NANOSECONDS_PER_MS } from '../../../core/durations.ts';
import type { Loop } from '../../../core/scope.ts';
import type { ApiContext } from '../../../manager/api/api-context.ts';
import { saveReplicas } from '../../../manager/objects/scaled-replicas.ts';
import type { PartWork, TermContext } from '../../../manager/orchestration/term.ts';
import type { StateView } from '../../../manager/state/cluster-state.ts';
import { subsetOf } from '../../../manager/state/record-indexes.ts';
import type { ServiceRecord } from '../../../manager/state/records.ts';
import { replicasOf } from '../../../protocol/docker/service-spec.ts';
import { timestamp } from '../../../protocol/http/docker-json.ts';
import { serveRoutes } from '../../../protocol/http/route-server.ts';
import { LOAD_INTERVAL_MS } from '../../../protocol/load-protocol.ts';
import { SCALING_ROUTES, type ScalingStatus } from '../../../protocol/messages/service-messages.ts';
import { readPolicies } from '../../../protocol/options/service-policies.ts';
import { Autoscaler, type ScalingDecision, type ScalingPolicy } from './autoscaler.ts';

const SCALED_SERVICES = subsetOf('services', (one) => scalingPolicyOf(one) !== undefined);

/** Default delay of scaling down (Knative's stable window). */
const DELAY_MS = 60_000;

interface ScaledService {
  service: ServiceRecord;
  policy: ScalingPolicy;
  readonly autoscaler: Autoscaler;
  /** Numbers of changes in this leadership term. */
  readonly changes: Record<'up' | 'down', number>;
  isWriting: boolean;
}

/** Feeds the autoscalers and stores their decisions. Ticks only while a service scales. */
export class Autoscaling implements PartWork {
  readonly #term: TermContext;
  readonly #loop: Loop;
  /** Autoscaled services by ID. BOUNDED by the number of services. */
  #services: ReadonlyMap<string, ScaledService> = new Map();
  #servicesAt = -1;

  constructor(term: TermContext) {
    this.#term = term;
    this.#loop = term.scope.loop('scale services', () => this.#step());
    term.state.subscribe(() => this.#followServices(), term.scope.signal);
    this.#followServices();
  }

  /** Starts the first task of a service at once, if the service has scaled to zero. */
  awaited(serviceId: string): void {
    if (this.#term.scope.isClosed) return;
    const scaled = this.#services.get(serviceId);
    if (scaled === undefined || replicasOf(scaled.service.spec) > 0) return;
    void this.#apply(scaled, { replicas: 1, reason: 'a client waits' });
  }

  statuses(): ScalingStatus[] {
    return Array.from(this.#services.values(), ({ service, policy, autoscaler }) => {
      const { silent } = this.#term.load.usageOf(service.id);
      const last = service.scaled;
      return {
        ServiceID: service.id,
        Name: service.spec.Name ?? '',
        MinReplicas: policy.min,
        MaxReplicas: policy.max,
        TargetConnections: policy.target,
        Connections: Math.round(autoscaler.connections * 100) / 100,
        ScaleDownDelay: autoscaler.delayMs(policy) * NANOSECONDS_PER_MS,
        SilentNodes: silent.map(({ description }) => description.hostname),
        ...(last && {
          LastChange: {
            At: timestamp(last.atMs),
            From: last.from,
            To: last.to,
            Reason: last.reason,
          },
        }),
      };
    });
  }

  /** Returns the numbers of each service's changes in this leadership term. */
  changes(): { readonly name: string; readonly up: number; readonly down: number }[] {
    return Array.from(this.#services.values(), ({ service, changes }) => ({
      name: service.spec.Name ?? '',
      ...changes,
    }));
  }

  #followServices(): void {
    const { state } = this.#term;
    if (state.changedAt('services') === this.#servicesAt) return;
    this.#servicesAt = state.changedAt('services');
    const services = new Map<string, ScaledService>();
    for (const service of state.select(SCALED_SERVICES)) {
      const policy = scalingPolicyOf(service);
      if (policy === undefined) continue;
      const known = this.#services.get(service.id) ?? {
        autoscaler: new Autoscaler(),
        changes: { up: 0, down: 0 },
        isWriting: false,
      };
      services.set(service.id, Object.assign(known, { service, policy }));
    }
    this.#services = services;
    if (services.size > 0) this.#loop.wake(LOAD_INTERVAL_MS);
  }

  #step(): number | undefined {
    const { clock, load } = this.#term;
    for (const scaled of this.#services.values()) {
      const { service, policy, autoscaler } = scaled;
      const { connections, usedAtMs, silent } = load.usageOf(service.id);
      const isComplete = silent.length === 0;
      const sample = { atMs: clock.nowMs(), connections, usedAtMs, isComplete };
      const decision = autoscaler.step(sample, policy, replicasOf(service.spec));
      if (decision !== undefined) void this.#apply(scaled, decision);
    }
    return this.#services.size > 0 ? LOAD_INTERVAL_MS : undefined;
  }

  /** Stores a decision unless the service has changed meanwhile. The next step then decides again. */
  async #apply(scaled: ScaledService, decision: ScalingDecision): Promise<void> {
    if (scaled.isWriting) return;
    const { writer, clock, log } = this.#term;
    const { service, policy } = scaled;
    const fields = { service: service.spec.Name, from: replicasOf(service.spec), ...decision };
    scaled.isWriting = true;
    try {
      const isSaved = await writer.write((draft) => {
        if (draft.find('services', service.id) !== service) return false;
        saveReplicas(draft, service, decision, clock.epochMs());
        return true;
      });
      if (!isSaved) return;
      const direction = decision.replicas > fields.from ? 'up' : 'down';
      scaled.autoscaler.scaled(direction, clock.nowMs(), policy);
      scaled.changes[direction] += 1;
      log.info(fields, 'scaled a service');
    } catch (error) {
      log.warn({ ...fields, err: error }, 'cannot scale a service, will try again');
    } finally {
      scaled.isWriting = false;
    }
  }
}

export function autoscalingRoutes(app: Hono, _: ApiContext, work: () => Autoscaling): void {
  serveRoutes(app, SCALING_ROUTES, { ScalingList: () => work().statuses() });
}

export function autoscalingWarnings(_: StateView, { spec, vips }: ServiceRecord): string[] {
  if (readPolicies(spec.Labels).replicas?.min !== 0 || vips.length > 0) return [];
  return [
    `no connection can start service ${spec.Name} from zero: it has neither an overlay network nor a port in ingress mode`,
  ];
}

function scalingPolicyOf({ spec, labelled }: ServiceRecord): ScalingPolicy | undefined {
  const { replicas, targetConnections: target, scaleDownDelayMs } = readPolicies(spec.Labels);
  // An older version may have stored the labels on any kind of service.
  const hasReplicas = spec.Mode?.Replicated !== undefined && labelled === undefined;
  if (replicas === undefined || target === undefined || !hasReplicas) return undefined;
  return { ...replicas, target, delayMs: scaleDownDelayMs ?? DELAY_MS };
}
