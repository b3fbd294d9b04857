import type { Chapter } from '../../docker/docker-cli.ts';
import { CERTIFICATES } from './certificates.ts';
import { EVENTS } from './events.ts';
import { JOBS } from './jobs.ts';
import { LEAVE } from './leave.ts';
import { NETWORKS } from './networks.ts';
import { NODES } from './nodes.ts';
import { REFUSALS } from './refusals.ts';
import { CONFIGS, SECRETS } from './secrets.ts';
import { SERVICES } from './services.ts';
import { STACKS } from './stacks.ts';
import { SWARM } from './swarm.ts';
import { UPDATES } from './updates.ts';

/**
 * Chapters in execution order. The first chapter creates the cluster and the last chapter dissolves
 * it.
 */
export const SCRIPT: readonly Chapter[] = [
  SWARM,
  CERTIFICATES,
  NODES,
  NETWORKS,
  SECRETS,
  CONFIGS,
  SERVICES,
  JOBS,
  UPDATES,
  STACKS,
  EVENTS,
  REFUSALS,
  LEAVE,
];
