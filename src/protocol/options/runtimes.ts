import type { Labels } from '../docker/docker-api.ts';
import { named, type OptionRow, oneOf } from './option.ts';

export const RUNTIMES = ['process', 'docker'] as const;
export type RuntimeKind = (typeof RUNTIMES)[number];

export const RUNTIME_OPTION = {
  ...named('runtime'),
  ...oneOf(...RUNTIMES),
  flag: '--runtime <runtime>',
  default: 'docker',
  help: 'Run tasks as Docker containers or as plain processes',
  gate: undefined,
} as const satisfies OptionRow;

export const { label: RUNTIME_LABEL, composeKey: RUNTIME_KEY } = RUNTIME_OPTION;

export function runtimeOf(labels: Labels = {}): RuntimeKind {
  return labels[RUNTIME_LABEL] === 'process' ? 'process' : 'docker';
}
