import { Option } from 'commander';
import type { SwarmSpec } from '../core/docker-api.ts';
import { duration } from './values.ts';

/** Cluster label that controls whether hosts can reach addresses on the overlay networks. */
const HOST_REACH_LABEL = 'weft.host-reach';

/** Cluster settings that both `weft init` and `weft update` accept. */
export interface ClusterSettings {
  readonly hostReach?: 'on' | 'off';
  readonly autolock?: boolean;
  /** Validity of node certificates in nanoseconds. */
  readonly certExpiry?: number;
}

export function hostReach(): Option {
  const description = 'Allow hosts to reach tasks and services at their overlay addresses';
  return new Option('--host-reach <on|off>', description).choices(['on', 'off']);
}

export function certExpiry(): Option {
  const description = 'Validity period for node certificates (default: 2160h)';
  return new Option('--cert-expiry <duration>', description).argParser(duration);
}

/** Returns a copy of the cluster's spec with `settings` applied. */
export function withSettings(spec: SwarmSpec, settings: ClusterSettings): SwarmSpec {
  const { hostReach: reach, autolock, certExpiry: expiry } = settings;
  return {
    ...spec,
    ...(reach === undefined ? {} : { Labels: { ...spec.Labels, [HOST_REACH_LABEL]: reach } }),
    ...(autolock === undefined ? {} : { EncryptionConfig: { AutoLockManagers: autolock } }),
    ...(expiry === undefined ? {} : { CAConfig: { ...spec.CAConfig, NodeCertExpiry: expiry } }),
  };
}
