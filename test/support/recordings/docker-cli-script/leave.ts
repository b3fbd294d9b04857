import type { Chapter } from '../../docker/docker-cli.ts';
import { step } from './step.ts';

/** Chapter in which all nodes leave the cluster. */
export const LEAVE: Chapter = {
  name: 'leave',
  steps: [
    step('swarm leave', { on: 2 }),
    step('swarm leave', { on: 2 }),
    step("node ls --format '{{.Hostname}} {{.Status}}'", { until: /host2 Down/ }),
    step('swarm leave --force', { on: 3 }),
    step('node rm --force host3'),
    step('swarm leave'),
    step('swarm leave --force'),
    step("info --format '{{.Swarm.LocalNodeState}}'"),
    step('node ls'),
  ],
};
