// The spec of an autoscaled service stores its replicas, but only the leader changes them.

import { replicasOf, type ServiceSpec } from '../../protocol/docker/service-spec.ts';
import { readPolicies } from '../../protocol/options/service-policies.ts';
import { recordKey } from '../state/record-keys.ts';
import type { ServiceRecord } from '../state/records.ts';
import type { Draft } from '../state/state-writer.ts';

/** Clamps the replicas to the spec's range, if any. A service keeps its current number. */
export function withScaledReplicas(spec: ServiceSpec, current: ServiceSpec = spec): ServiceSpec {
  const range = readPolicies(spec.Labels).replicas;
  if (range === undefined || spec.Mode?.Replicated === undefined) return spec;
  return withCount(spec, Math.min(Math.max(replicasOf(current), range.min), range.max));
}

/** Changes the number of a service's replicas. Starts no update, and keeps the previous spec. */
export function saveReplicas(
  draft: Draft,
  service: ServiceRecord,
  { replicas, reason }: { readonly replicas: number; readonly reason: string },
  nowMs: number,
): void {
  const version = firstVersionOf(service) ?? draft.revisionOf(recordKey('services', service.id));
  const from = replicasOf(service.spec);
  draft.save('services', {
    ...service,
    spec: withCount(service.spec, replicas),
    updatedAtMs: nowMs,
    scaled: { atMs: nowMs, from, to: replicas, reason, round: service.round ?? 0, version },
  });
}

/**
 * Returns the oldest `Version.Index` whose spec differs from the current spec only by autoscaling.
 * An update with that version overwrites nobody's change.
 *
 * @returns undefined if the service has not scaled since its last update
 */
export function firstVersionOf({ scaled, round = 0 }: ServiceRecord): number | undefined {
  return scaled?.round === round ? scaled.version : undefined;
}

/** Returns a warning if an update has asked for another number of replicas, without effect. */
export function replicaWarnings(
  { spec }: ServiceRecord,
  requested: ServiceSpec,
  before: ServiceSpec,
): string[] {
  const range = readPolicies(spec.Labels).replicas;
  const isNew = [spec, before].every((other) => replicasOf(other) !== replicasOf(requested));
  if (range === undefined || !isNew) return [];
  return [
    `service ${spec.Name} scales by itself between ${range.min} and ${range.max} replicas, and has ${replicasOf(spec)} instead of ${replicasOf(requested)}; remove the label weft.replicas to set the number`,
  ];
}

function withCount(spec: ServiceSpec, Replicas: number): ServiceSpec {
  return { ...spec, Mode: { Replicated: { Replicas } } };
}
