import type { Chapter } from '../../docker/docker-cli.ts';
import { IDLE, QUICK, step } from './step.ts';

const NODES = { nodes: true } as const;

/**
 * Chapter on creating, listing, inspecting, scaling and removing replicated and global services.
 */
export const SERVICES: Chapter = {
  name: 'services',
  steps: [
    step('service ls'),
    step('network create -d overlay app'),
    step('secret create token -', { input: 'secret' }),
    step('config create settings -', { input: 'config' }),
    step(
      `service create -d ${QUICK} --name web --label tier=front --network app --endpoint-mode dnsrr --replicas 2 --env A=1 --env B=two ${IDLE}`,
    ),
    step('service ls', { until: /2\/2/ }),
    step('service ls -q'),
    step("service ls --filter name=web --format '{{.Name}} {{.Mode}} {{.Replicas}} {{.Image}}'"),
    step("service ls --filter label=tier=front --format '{{.Name}}'"),
    step("service ls --filter label=tier=back --format '{{.Name}}'"),
    step("service ls --filter mode=global --format '{{.Name}}'"),
    step("service ls --format '{{json .}}'"),
    step('service ls --filter nosuch=1'),
    step('service ps web', { until: /(Running +Running[\s\S]*){2}/, masks: NODES }),
    step("service ps web --format '{{.Name}} {{.DesiredState}} {{.Image}} {{.Error}}'"),
    step("service ps web --filter desired-state=running --format '{{.Name}}'"),
    step("service ps web --filter name=web.1 --format '{{.Name}}'"),
    step("service ps web --filter desired-state=shutdown --format '{{.Name}}'"),
    step('service ps web --filter nosuch=1'),
    step("service ps web nosuch --format '{{.Name}}'"),
    step('service ps -q web'),
    step('service ps --no-trunc --no-resolve web', { masks: NODES }),
    step('service inspect web'),
    step('service inspect --pretty web'),
    step("service inspect web --format '{{.Spec.Name}} {{.Spec.Mode.Replicated.Replicas}}'"),
    step('service inspect nosuch'),
    step('service inspect --pretty nosuch'),
    step('service scale web=3'),
    step('service scale -d web=1'),
    step('service ls', { until: /1\/1/ }),
    step('service scale web'),
    step('service scale web=many'),
    step('service scale nosuch=2'),
    step(
      `service create ${QUICK} --update-monitor 1s --name quick --replicas 2 weft/busybox sleep 1000000`,
    ),
    step(`service create -d ${QUICK} --name everywhere --mode global ${IDLE}`),
    step('service ls --filter name=everywhere', { until: /3\/3/ }),
    step("service ps everywhere --format '{{.Node}} {{.DesiredState}}'", {
      until: /(Running[\s\S]*){3}/,
      masks: { order: true },
    }),
    step('service scale everywhere=2'),
    step('service inspect --pretty everywhere'),
    step(
      `service create -d ${QUICK} --name full --hostname inside --user 0 --workdir /tmp --limit-cpu .5 --limit-memory 32M --reserve-cpu .1 --reserve-memory 16M --restart-condition on-failure --restart-delay 2s --restart-max-attempts 3 --restart-window 10s --stop-grace-period 4s --update-parallelism 2 --update-delay 1s --update-order start-first --update-failure-action rollback --update-max-failure-ratio .25 --rollback-parallelism 3 --rollback-delay 2s --rollback-order start-first --rollback-monitor 3s --constraint node.hostname==host2 --constraint node.role!=manager --replicas-max-per-node 2 --secret source=token,target=tok,mode=0400 --config source=settings,target=/tmp/settings --container-label inner=1 ${IDLE}`,
    ),
    step('service ls --filter name=full', { until: /1\/1/ }),
    step('service inspect full'),
    step('service inspect --pretty full'),
    step(
      `service create -d ${QUICK} --name ports --publish mode=host,target=80,published=8080 --publish mode=host,target=53,published=5353,protocol=udp ${IDLE}`,
    ),
    step('service ls --filter name=ports', { until: /1\/1/ }),
    step('service ps ports', {
      until: /Running +Running/,
      // The engine lists each port once per address family.
      masks: {
        nodes: true,
        patterns: [
          [/(\*:[^,\s]+)(?:,\1)+/g, '$1'],
          [/(\S+udp),(\S+tcp)/g, '$2,$1'], // The port order varies.
        ],
      },
    }),
    step("service inspect ports --format '{{json .Endpoint}}'"),
    step(`service create -d ${QUICK} --name bound --constraint node.labels.nosuch==1 ${IDLE}`),
    step('service ps bound --no-trunc', { until: /no suitable node/ }),
    step(
      `service create -d ${QUICK} --name talk --restart-condition none --constraint node.hostname==host2 weft/busybox sh -c 'echo one; echo two >&2; echo three'`,
    ),
    step("service ps talk --format '{{.Name}} {{.Node}} {{.DesiredState}} {{.CurrentState}}'", {
      until: /Shutdown Complete/,
    }),
    step('service logs talk', { masks: { order: true }, until: /three/ }),
    step('service logs --raw talk', { masks: { order: true }, until: /three/ }),
    step(
      `service create -d ${QUICK} --name count --restart-condition none --constraint node.hostname==host2 weft/busybox seq 1 5`,
    ),
    step("service ps count --format '{{.CurrentState}}'", { until: /Complete/ }),
    step('service logs --raw count', { until: /5/ }),
    step('service logs --raw --tail 2 count', { until: /5/ }),
    step('service logs --timestamps --raw --tail 1 count', { until: /5/ }),
    step('service logs --no-task-ids --details count', { until: /5/ }),
    step('service logs --no-task-ids --no-trunc talk', { masks: { order: true } }),
    step('service logs nosuch'),
    step(
      `service create -d ${QUICK} --name fails --restart-condition none --constraint node.hostname==host2 weft/busybox sh -c 'exit 3'`,
    ),
    step('service ps fails --no-trunc', { until: /Shutdown +Failed/ }),
    step('secret rm token'),
    step('config rm settings'),
    step('network rm app', {
      // weft names the network and the service, while Docker Swarm prints their IDs.
      masks: {
        patterns: [
          [/network \S+ is in use by service \S+/g, 'network <N> is in use by service <S>'],
        ],
      },
    }),
    step('node ps host2', {
      until: /full\.1/,
      masks: { order: true, patterns: [[/^.*(quick|web).*\n?/gm, '']] },
    }),
    step('service rm web quick everywhere nosuch'),
    step('service rm full ports bound talk fails count'),
    step('service ls'),
    step('secret rm token', { until: /^token$/m }),
    step('config rm settings', { until: /^settings$/m }),
    step('network rm app'),
  ],
};
