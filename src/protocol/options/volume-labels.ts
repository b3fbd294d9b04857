import type { Labels } from '../docker/docker-api.ts';
import { checkedIfNew, type OptionRow, oneOf } from './option.ts';

export const VOLUMES_OPTION = {
  label: 'weft.volumes',
  ...checkedIfNew(oneOf('keep', 'any')),
  default: 'keep',
  help: 'Keep each task with its local volumes, or run it on any node, as suits caches',
  // An older leader treats every service as `any`. The cluster's setting has the gate.
  gate: undefined,
} as const satisfies OptionRow;

export function keepsVolumes(labels: Labels = {}): boolean {
  return labels[VOLUMES_OPTION.label] !== 'any';
}
