import type { Chapter } from '../../docker/docker-cli.ts';
import { IDLE, QUICK, step } from './step.ts';

/** Chapter on service updates and rollbacks. */
export const UPDATES: Chapter = {
  name: 'updates',
  steps: [
    step('network create -d overlay app'),
    step('network create -d overlay other'),
    step('secret create token -', { input: 'secret' }),
    // The CLI omits its last lines if an update completes between two of its polls. The monitor
    // periods must thus outlast a stall.
    step(
      `service create -d ${QUICK} --name web --replicas 2 --update-parallelism 0 --update-monitor 5s --rollback-monitor 5s --rollback-parallelism 0 ${IDLE}`,
    ),
    step('service ls', { until: /2\/2/ }),
    step('service update --no-resolve-image --env-add A=1 web'),
    step("service inspect web --format '{{json .Spec.TaskTemplate.ContainerSpec.Env}}'"),
    step("service inspect web --format '{{.UpdateStatus.State}} {{.UpdateStatus.Message}}'", {
      until: /completed/,
    }),
    step("service inspect web --format '{{json .PreviousSpec.TaskTemplate.ContainerSpec.Env}}'"),
    step("service ps web --format '{{.Name}} {{.DesiredState}} {{.CurrentState}}'", {
      until: /(Shutdown Shutdown[\s\S]*){2}/,
      masks: { order: true, patterns: [[/^ \\_ /gm, '']] },
    }),
    step('service inspect --pretty web'),
    step('service rollback web'),
    step("service inspect web --format '{{json .Spec.TaskTemplate.ContainerSpec.Env}}'"),
    step("service inspect web --format '{{.UpdateStatus.State}} {{.UpdateStatus.Message}}'", {
      until: /rollback_completed/,
    }),
    step('service update -d --no-resolve-image --label-add tier=front --label-rm nosuch web'),
    step("service inspect web --format '{{json .Spec.Labels}}'"),
    step("service update -d --no-resolve-image --args 'sleep 1000001' web"),
    step("service inspect web --format '{{json .Spec.TaskTemplate.ContainerSpec.Args}}'"),
    step('service update -d --no-resolve-image --image weft/busybox:latest web'),
    step("service inspect web --format '{{.Spec.TaskTemplate.ContainerSpec.Image}}'"),
    step('service update -d --no-resolve-image --replicas 3 --limit-memory 64M web'),
    step(
      "service inspect web --format '{{json .Spec.TaskTemplate.Resources}} {{.Spec.Mode.Replicated.Replicas}}'",
    ),
    step(
      'service update -d --no-resolve-image --network-add app --secret-add token --env-rm A web',
    ),
    step(
      "service inspect web --format '{{len .Spec.TaskTemplate.Networks}} {{len .Spec.TaskTemplate.ContainerSpec.Secrets}} {{.Spec.EndpointSpec.Mode}}'",
    ),
    step(
      'service update -d --no-resolve-image --network-rm app --network-add other --secret-rm token --constraint-add node.role==worker web',
    ),
    step("service inspect web --format '{{json .Spec.TaskTemplate.Placement.Constraints}}'"),
    step(
      'service update -d --no-resolve-image --publish-add mode=host,target=80,published=8081 --replicas 1 web',
    ),
    step("service inspect web --format '{{json .Spec.EndpointSpec.Ports}}'"),
    step(
      'service update -d --no-resolve-image --publish-rm 80 --endpoint-mode dnsrr --stop-grace-period 3s web',
    ),
    step(
      "service inspect web --format '{{json .Spec.EndpointSpec}} {{.Spec.TaskTemplate.ContainerSpec.StopGracePeriod}}'",
    ),
    step('service update -d --no-resolve-image --force web'),
    step("service inspect web --format '{{.Spec.TaskTemplate.ForceUpdate}}'"),
    step("service inspect web --format '{{.UpdateStatus.State}}'", { until: /completed/ }),
    step('service rollback -d web'),
    step("service inspect web --format '{{.UpdateStatus.State}}'", { until: /rollback_completed/ }),
    step('service update -d --no-resolve-image nosuch'),
    step('service update -d --no-resolve-image --update-parallelism many web'),
    step('service update -d --no-resolve-image --replicas -1 web'),
    step('service update -d --no-resolve-image --secret-add nosuch web'),
    step('service update -d --no-resolve-image --network-add nosuch web'),
    step('service update -d --no-resolve-image --rollback --replicas 2 web'),
    step('service rollback nosuch'),
    step(`service create -d ${QUICK} --name fresh --replicas 1 ${IDLE}`),
    step('service rollback fresh'),
    step(
      "service update --force --no-resolve-image --restart-condition none --update-monitor 2s --update-failure-action pause --args 'nonsense' fresh",
      {
        // The CLI shows no progress if the update pauses before its first poll. With `--force`,
        // each repetition starts a new update.
        until: /overall progress/,
        // The error text depends on the task runtime.
        masks: { patterns: [[/^1\/1:.*$/gm, '1/1: <ERROR>']] },
      },
    ),
    step("service inspect fresh --format '{{.UpdateStatus.State}} {{.UpdateStatus.Message}}'", {
      until: /paused/,
    }),
    step('service rm web fresh'),
    step('network rm app other'),
    step('secret rm token', { until: /^token$/m }),
  ],
};
