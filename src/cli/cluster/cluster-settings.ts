import { InvalidArgumentError, Option } from 'commander';
import type { SwarmSpec } from '../../core/docker-api.ts';
import { CLUSTER_OPTIONS, type ClusterOption } from '../../core/options/cluster-labels.ts';
import { flagText, helpOf } from '../common/option-flags.ts';
import { duration } from '../common/values.ts';

/** Cluster settings that both `weft init` and `weft update` accept. */
export interface ClusterSettings {
  readonly autolock?: boolean;
  /** Validity of node certificates in nanoseconds. */
  readonly certExpiry?: number;
}

export function settingFlag(row: ClusterOption): Option {
  if (row.choices !== undefined) {
    const option = new Option(row.flag, row.help).choices(row.choices);
    return option.optional ? option.preset('on') : option;
  }
  return new Option(row.flag, helpOf(row)).argParser((text) => {
    if (row.parse(text) === undefined) throw new InvalidArgumentError(`expected ${row.expected}`);
    return text;
  });
}

export function certExpiry(): Option {
  const description = 'Validity period for node certificates (default: 2160h)';
  return new Option('--cert-expiry <duration>', description).argParser(duration);
}

/** Returns a copy of the cluster's spec with `settings` applied. */
export function withSettings(spec: SwarmSpec, settings: ClusterSettings): SwarmSpec {
  const { autolock, certExpiry: expiry } = settings;
  const labels = Object.fromEntries(
    CLUSTER_OPTIONS.flatMap((row) => {
      const text = flagText(row, settings);
      return text === undefined ? [] : [[row.label, text]];
    }),
  );
  return {
    ...spec,
    ...(Object.keys(labels).length === 0 ? {} : { Labels: { ...spec.Labels, ...labels } }),
    ...(autolock === undefined ? {} : { EncryptionConfig: { AutoLockManagers: autolock } }),
    ...(expiry === undefined ? {} : { CAConfig: { ...spec.CAConfig, NodeCertExpiry: expiry } }),
  };
}
