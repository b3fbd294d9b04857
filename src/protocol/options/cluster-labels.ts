// Settings of the cluster. Labels store them, so Docker's client and older managers preserve them.

import type { Labels } from '../docker/docker-api.ts';
import type { EncryptionMode } from './encryption-mode.ts';
import { durationMs, type OptionRow, oneOf, type Syntax } from './option.ts';

export interface ClusterOption<T = unknown> extends OptionRow, Syntax<T> {
  readonly flag: string;
  readonly default: string;
  /** Name of the setting in the refusal of a gate. The default is the label. */
  readonly noun?: string;
}

export const HOST_REACH_LABEL = 'weft.host-reach';
export const PRIVILEGED_SERVICES_LABEL = 'weft.privileged-services';
/** Label whose value is the default of the services' policy of the same name. */
export const REBALANCE_LABEL = 'weft.rebalance';
export const LOCAL_VOLUMES_LABEL = 'weft.local-volumes';
export const DELETED_VOLUMES_LABEL = 'weft.deleted-volumes';
export const IMAGE_CLEANUP_LABEL = 'weft.image-cleanup';
export const BOUNDED_LOGS_LABEL = 'weft.bounded-logs';

/** A spec without this label keeps the cluster's mode, so that no client drops it by accident. */
export const ENCRYPTION_OPTION: ClusterOption<EncryptionMode> = {
  label: 'weft.encryption',
  flag: '--encryption <mode>',
  ...oneOf('all', 'between-sites', 'per-network'),
  default: 'per-network',
  help: 'Traffic between nodes to encrypt; "per-network" covers only networks with the option "encrypted". A new cluster on a public or NAT address gets "all"',
  // Workers need the feature too, so `requireAbleToEncrypt` checks all nodes.
  gate: undefined,
};

export const CLUSTER_SWITCHES: readonly ClusterOption[] = [
  ENCRYPTION_OPTION,
  {
    label: HOST_REACH_LABEL,
    flag: '--host-reach <on|off>',
    ...oneOf('on', 'off'),
    default: 'on',
    help: 'Allow hosts to reach tasks and services at their overlay addresses',
    gate: undefined,
  },
  {
    label: PRIVILEGED_SERVICES_LABEL,
    flag: '--privileged-services <on|off>',
    ...oneOf('on', 'off'),
    default: 'off',
    help: 'Allow services to use devices, GPUs, privileged mode and other host options',
    // The host options that it allows have a gate.
    gate: undefined,
  },
  {
    label: REBALANCE_LABEL,
    flag: '--rebalance [on|off]',
    ...oneOf('on', 'off'),
    default: 'off',
    help: 'Move tasks to nodes that join or return, one at a time',
    // An older leader would stop the old task of a move before the new task serves.
    gate: { feature: 'balancing', isNeeded: (text) => text === 'on' },
    noun: 'rebalancing',
  },
  {
    label: LOCAL_VOLUMES_LABEL,
    flag: '--local-volumes <wait|move>',
    ...oneOf('wait', 'move'),
    default: 'wait',
    help: 'While the node of a local volume is unavailable, let its task "wait", or "move" without the data; an upgraded cluster has "move"',
    gate: { feature: 'volume-binding', isNeeded: (text) => text === 'wait' },
    noun: 'waiting for volumes',
  },
  {
    label: DELETED_VOLUMES_LABEL,
    flag: '--deleted-volumes <wait|accept>',
    ...oneOf('wait', 'accept'),
    default: 'wait',
    help: `If a task's volume was deleted, "wait" for "weft volume release", or "accept" a new, empty volume`,
    // An older leader or node notices no deletion.
    gate: undefined,
  },
  {
    label: IMAGE_CLEANUP_LABEL,
    flag: '--image-cleanup <on|off>',
    ...oneOf('on', 'off'),
    default: 'on',
    help: 'When a disk is nearly full, remove the unneeded images that weft has pulled; off in upgraded clusters',
    // An older leader or node only keeps the images.
    gate: undefined,
  },
  {
    label: BOUNDED_LOGS_LABEL,
    flag: '--bounded-logs <on|off>',
    ...oneOf('on', 'off'),
    default: 'on',
    help: 'Limit the logs of new containers whose logging is not configured; off in upgraded clusters',
    // An older leader or node only keeps the whole logs.
    gate: undefined,
  },
];

/**
 * Times for which a node keeps its tasks while the leader does not hear its agent. The probes of a
 * frozen agent fill its listen backlog after about 15 minutes, and its host then stops answering.
 * That limits the first two times.
 */
export const GRACE_SETTINGS = {
  restartGraceMs: grace('restart-grace', '60s', '10m', 'a restarting agent'),
  silenceGraceMs: grace('silence-grace', '30s', '10m', 'a silent agent whose host answers'),
  outageGraceMs: grace('outage-grace', '5m', '24h', 'silent nodes while most nodes are silent'),
};

export type GraceTimes = { readonly [Name in keyof typeof GRACE_SETTINGS]: number };

export const CLUSTER_OPTIONS = [...CLUSTER_SWITCHES, ...Object.values(GRACE_SETTINGS)];

function grace(name: string, usual: string, max: string, holder: string): ClusterOption<number> {
  const { expected, parse } = durationMs('0s', max);
  return {
    label: `weft.${name}`,
    flag: `--${name} <duration>`,
    expected: `${expected} in h, m, s or ms`,
    parse,
    default: usual,
    help: `Time to keep the tasks of ${holder}`,
    // An older leader uses its own times.
    gate: undefined,
  };
}

/** Reads the grace times from a cluster's labels. An absent or invalid label gives the default. */
export function graceTimesOf(labels: Labels = {}): GraceTimes {
  const read = ({ label, parse, default: usual }: ClusterOption<number>): number =>
    parse(labels[label] ?? '') ?? parse(usual) ?? 0;
  return {
    restartGraceMs: read(GRACE_SETTINGS.restartGraceMs),
    silenceGraceMs: read(GRACE_SETTINGS.silenceGraceMs),
    outageGraceMs: read(GRACE_SETTINGS.outageGraceMs),
  };
}
