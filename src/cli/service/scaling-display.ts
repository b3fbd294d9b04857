/** Treatment of autoscaled services in `service ls`, `service inspect` and `service scale`. */

import { HttpError } from '../../io/http/http-client.ts';
import type { ScalingStatus } from '../../protocol/messages/service-messages.ts';
import { readPolicies } from '../../protocol/options/service-policies.ts';
import type { AgentClient } from '../common/agent-client.ts';
import { usageError } from '../common/cli-error.ts';
import type { Service, ServiceSpec } from '../common/docker-types.ts';

/** Returns the text that follows the number of replicas of an autoscaled service in a list. */
export function formatRange({ Spec }: Service): string {
  const range = readPolicies(Spec?.Labels).replicas;
  return range === undefined ? '' : ` (auto ${range.min}..${range.max})`;
}

/** Adds the field `Autoscaling` to an autoscaled service. Omits the field without a leader. */
export async function withScaling(
  client: AgentClient,
  service: Service,
): Promise<Service & { readonly Autoscaling?: ScalingStatus }> {
  if (readPolicies(service.Spec?.Labels).replicas === undefined) return service;
  try {
    const Autoscaling = (await client.list('GET /weft/scaling')).find(
      ({ ServiceID }) => ServiceID === service.ID,
    );
    return { ...service, ...(Autoscaling && { Autoscaling }) };
  } catch (error) {
    if (error instanceof HttpError) return service;
    throw error;
  }
}

/** Returns `spec`, or throws a `CliError` if the service has a range of replicas. */
export function refuseAutoscaled(spec: ServiceSpec): ServiceSpec {
  const range = readPolicies(spec.Labels).replicas;
  if (range === undefined) return spec;
  throw usageError(
    `Cannot scale service ${spec.Name}: it scales by itself within ${range.min}..${range.max}, expected "weft service update --replicas" with another range, or with a number that ends autoscaling`,
  );
}
