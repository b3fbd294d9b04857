import { Option } from 'commander';
import type { SwarmSpec } from '../core/docker-api.ts';
import { duration } from './values.ts';

/** The label of a cluster that says whether hosts reach its networks. */
const HOST_REACH_LABEL = 'weft.host-reach';

/** What can be set when a cluster is made, and later. */
export interface ClusterSettings {
  readonly hostReach?: 'on' | 'off';
  readonly autolock?: boolean;
  /** Nanoseconds. */
  readonly certExpiry?: number;
}

export function hostReach(): Option {
  const description = 'Whether hosts reach tasks and services by their addresses on networks';
  return new Option('--host-reach <on|off>', description).choices(['on', 'off']);
}

export function certExpiry(): Option {
  const description = 'How long certificates of nodes are good for (default 2160h)';
  return new Option('--cert-expiry <duration>', description).argParser(duration);
}

/** `spec` with what `settings` say. */
export function withSettings(spec: SwarmSpec, settings: ClusterSettings): SwarmSpec {
  const { hostReach: reach, autolock, certExpiry: expiry } = settings;
  return {
    ...spec,
    ...(reach === undefined ? {} : { Labels: { ...spec.Labels, [HOST_REACH_LABEL]: reach } }),
    ...(autolock === undefined ? {} : { EncryptionConfig: { AutoLockManagers: autolock } }),
    ...(expiry === undefined ? {} : { CAConfig: { ...spec.CAConfig, NodeCertExpiry: expiry } }),
  };
}
