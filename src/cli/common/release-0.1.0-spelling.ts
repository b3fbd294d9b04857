// Adapts to a manager of the release 0.1.0.

/** Part of a service's or a task's spec that holds the health check. */
interface Spec {
  readonly TaskTemplate?: Spec;
  readonly ContainerSpec?: { HealthCheck?: unknown; Healthcheck?: unknown };
}

/**
 * Renames `HealthCheck` to `Healthcheck` in a service or task, in place. An older manager returns
 * the first spelling, and refuses an update that has both. Leaves other API objects unchanged.
 */
export function respell<T>(object: T): T {
  const { Spec, PreviousSpec } = (object ?? {}) as { Spec?: Spec; PreviousSpec?: Spec };
  for (const spec of [Spec, PreviousSpec]) {
    const container = (spec?.TaskTemplate ?? spec)?.ContainerSpec;
    if (container?.HealthCheck === undefined) continue;
    container.Healthcheck = container.HealthCheck;
    delete container.HealthCheck;
  }
  return object;
}
