import type { Chapter } from '../../docker/docker-cli.ts';
import { step } from './step.ts';

const STATE =
  "info --format '{{.Swarm.LocalNodeState}} {{.Swarm.ControlAvailable}} {{.Swarm.Nodes}} {{.Swarm.Managers}}'";

/**
 * Chapter that forms a cluster of one manager and two workers, then changes the cluster's settings.
 */
export const SWARM: Chapter = {
  name: 'swarm',
  steps: [
    step(STATE),
    step('node ls'),
    step('service ls'),
    step('swarm join-token worker'),
    step('swarm leave'),
    step('swarm init --advertise-addr {address1}'),
    step('swarm init --advertise-addr {address1}'),
    step('swarm join-token worker'),
    step('swarm join-token manager'),
    step('swarm join-token -q worker', { keep: { worker: /(\S+)/ } }),
    step('swarm join-token nobody'),
    step('swarm join --token not-a-token {address1}:2377', { on: 2 }),
    step('swarm join --token {worker} {address1}:2377', { on: 2 }),
    step('swarm join --token {worker} {address1}:2377', { on: 2 }),
    step('swarm join-token --rotate -q worker'),
    step('swarm join --token {worker} {address1}:2377', { on: 3 }),
    step('swarm join-token -q worker', { keep: { worker: /(\S+)/ } }),
    step('swarm join --token {worker} {address1}:2377', { on: 3 }),
    step("node ls --format '{{.Hostname}} {{.Status}}'", { until: /(Ready[\s\S]*){3}/ }),
    step(STATE),
    step(STATE, { on: 2 }),
    step('node ls', { on: 2 }),
    step('service ls', { on: 3 }),
    step('swarm join-token worker', { on: 2 }),
    step('swarm update --task-history-limit 3'),
    step("info --format '{{.Swarm.Cluster.Spec.Orchestration.TaskHistoryRetentionLimit}}'"),
    step('swarm update --dispatcher-heartbeat 6s'),
    step("info --format '{{.Swarm.Cluster.Spec.Dispatcher.HeartbeatPeriod}}'"),
    step('swarm update --task-history-limit 5 --dispatcher-heartbeat 5s'),
    step('swarm update --dispatcher-heartbeat soon'),
    step('swarm update'),
    step('swarm update --cert-expiry 48h'),
    step('swarm update --max-snapshots 2'),
    step('swarm ca'),
    step('swarm ca --cert-expiry 24h'),
    step('swarm unlock-key'),
    step('swarm unlock', { input: 'SWMKEY-1-no\n' }),
    step('swarm update --autolock=true'),
    step('swarm unlock-key -q'),
    step('swarm update --autolock=false'),
  ],
};
