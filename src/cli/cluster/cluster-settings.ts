import { Option } from 'commander';
import type { SwarmSpec } from '../../core/docker-api.ts';
import { PRIVILEGED_SERVICES_LABEL } from '../../core/options/host-config-labels.ts';
import { REBALANCE_LABEL } from '../../core/options/service-policies.ts';
import { duration } from '../common/values.ts';

/** Cluster label that controls whether hosts can reach addresses on the overlay networks. */
const HOST_REACH_LABEL = 'weft.host-reach';

/** Cluster settings that both `weft init` and `weft update` accept. */
export interface ClusterSettings {
  readonly hostReach?: 'on' | 'off';
  readonly privilegedServices?: 'on' | 'off';
  readonly rebalance?: 'on' | 'off';
  readonly autolock?: boolean;
  /** Validity of node certificates in nanoseconds. */
  readonly certExpiry?: number;
}

export function hostReach(): Option {
  const description = 'Allow hosts to reach tasks and services at their overlay addresses';
  return new Option('--host-reach <on|off>', description).choices(['on', 'off']);
}

export function privilegedServices(): Option {
  const description = 'Allow services to use devices, GPUs, privileged mode and other host options';
  return new Option('--privileged-services <on|off>', description).choices(['on', 'off']);
}

export function rebalance(): Option {
  const description = 'Move tasks to nodes that join or return, one at a time';
  return new Option('--rebalance [on|off]', description).choices(['on', 'off']).preset('on');
}

export function certExpiry(): Option {
  const description = 'Validity period for node certificates (default: 2160h)';
  return new Option('--cert-expiry <duration>', description).argParser(duration);
}

/** Returns a copy of the cluster's spec with `settings` applied. */
export function withSettings(spec: SwarmSpec, settings: ClusterSettings): SwarmSpec {
  const {
    hostReach: reach,
    privilegedServices: privileged,
    rebalance: moves,
    autolock,
    certExpiry: expiry,
  } = settings;
  const labels = {
    ...(reach === undefined ? {} : { [HOST_REACH_LABEL]: reach }),
    ...(privileged === undefined ? {} : { [PRIVILEGED_SERVICES_LABEL]: privileged }),
    ...(moves === undefined ? {} : { [REBALANCE_LABEL]: moves }),
  };
  return {
    ...spec,
    ...(Object.keys(labels).length === 0 ? {} : { Labels: { ...spec.Labels, ...labels } }),
    ...(autolock === undefined ? {} : { EncryptionConfig: { AutoLockManagers: autolock } }),
    ...(expiry === undefined ? {} : { CAConfig: { ...spec.CAConfig, NodeCertExpiry: expiry } }),
  };
}
