import type { Chapter } from '../../docker/docker-cli.ts';
import { IDLE, QUICK, step } from './step.ts';

const FORMAT = "--format '{{.Type}} {{.Action}} {{.Scope}} {{.Actor.Attributes.name}}'";

/** Chapter on the events for created, updated and removed objects. */
export const EVENTS: Chapter = {
  name: 'events',
  steps: [
    step("info --format '{{.Swarm.LocalNodeState}}{start}'", {
      masks: { patterns: [[/active[\d.]+/g, 'active']] },
    }),
    step('network create -d overlay app'),
    step('secret create token -', { input: 'secret' }),
    step('config create settings -', { input: 'config' }),
    step(`service create -d ${QUICK} --name web ${IDLE}`),
    step('service ls', { until: /1\/1/ }),
    step('service update -d --no-resolve-image --label-add a=b web'),
    step('node update --label-add a=b host2'),
    step('node update --label-rm a host2'),
    step('service rm web'),
    step('secret rm token'),
    step('config rm settings'),
    step('network rm app'),
    step(`events --since {since} --until {now} --filter type=service ${FORMAT}`),
    step(`events --since {since} --until {now} --filter type=secret ${FORMAT}`),
    step(`events --since {since} --until {now} --filter type=config ${FORMAT}`),
    step(`events --since {since} --until {now} --filter type=node --filter node=host2 ${FORMAT}`),
    step(
      `events --since {since} --until {now} --filter type=network --filter scope=swarm ${FORMAT}`,
      {
        weft: {
          reason: 'weft allocates the subnet at creation, so no update event follows',
          exitCode: 0,
          stdout: 'network create swarm app\nnetwork remove swarm app',
        },
      },
    ),
    step(
      `events --since {since} --until {now} --filter type=service --filter event=create ${FORMAT}`,
    ),
    step(
      `events --since {since} --until {now} --filter type=service --filter service=web ${FORMAT}`,
    ),
    step('events --since {since} --until {now} --filter type=secret'),
    step("events --since {since} --until {now} --filter type=secret --format '{{json .}}'", {
      masks: { patterns: [[/\d{10,19}/g, '<UNIX>']] },
    }),
    step(`events --since nonsense --until {now} ${FORMAT}`),
  ],
};
