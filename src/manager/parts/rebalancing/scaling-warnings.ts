import { readPolicies } from '../../../core/options/service-policies.ts';
import type { ServiceRecord } from '../../state/records.ts';
import { localVolumeOf } from './movable-services.ts';

/** Returns warnings if a service asks for autoscaling or rebalancing that cannot work. */
export function scalingWarnings(service: ServiceRecord): string[] {
  const { Name, Labels } = service.spec;
  const { replicas, rebalance } = readPolicies(Labels);
  const volume = localVolumeOf(service);
  const warnings: string[] = [];
  if (replicas?.min === 0 && service.vips.length === 0) {
    warnings.push(
      `no connection can start service ${Name} from zero: it has neither an overlay network nor a port in ingress mode`,
    );
  }
  if (rebalance === true && volume !== undefined) {
    warnings.push(
      `rebalancing moves no task of service ${Name}: the data of volume ${volume.Source} would stay behind`,
    );
  }
  return warnings;
}
