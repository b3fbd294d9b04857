import type { Chapter } from '../../docker/docker-cli.ts';
import { IDLE, QUICK, step } from './step.ts';

const DONE = 'weft/busybox sh -c true';

/** Chapter on replicated and global jobs. */
export const JOBS: Chapter = {
  name: 'jobs',
  steps: [
    step(
      `service create -d ${QUICK} --name batch --mode replicated-job --replicas 4 --max-concurrent 2 ${DONE}`,
    ),
    step('service ls --filter name=batch', { until: /4\/4 completed/ }),
    step("service ls --filter mode=replicated-job --format '{{.Name}} {{.Mode}}'"),
    step("service ps batch --format '{{.Name}} {{.DesiredState}} {{.CurrentState}}'", {
      until: /(Complete [\s\S]*){4}/,
      masks: { patterns: [[/batch\.\S+/g, 'batch.<N>']] },
    }),
    step("service inspect batch --format '{{json .Spec.Mode}} {{json .JobStatus}}'"),
    step('service inspect --pretty batch'),
    step(`service create -d ${QUICK} --name sweep --mode global-job ${DONE}`),
    step('service ls --filter name=sweep', { until: /3\/3 completed/ }),
    step("service ps sweep --format '{{.Node}} {{.DesiredState}} {{.CurrentState}}'", {
      until: /(Complete [\s\S]*){3}/,
      masks: { order: true },
    }),
    step("service inspect sweep --format '{{json .Spec.Mode}}'"),
    step('service scale batch=2'),
    step('service update -d --force --no-resolve-image sweep'),
    step("service inspect sweep --format '{{.JobStatus.JobIteration.Index}}'", {
      masks: { patterns: [[/^\d+$/gm, '<N>']] },
    }),
    step('service rollback -d batch'),
    step(`service create -d ${QUICK} --name bad --mode replicated-job --update-delay 1s ${IDLE}`),
    step(`service create -d ${QUICK} --name bad --mode global-job --replicas 2 ${IDLE}`),
    step(`service create -d ${QUICK} --name bad --max-concurrent 2 ${IDLE}`),
    step(
      `service create -d ${QUICK} --name bad --mode replicated-job --restart-condition any ${IDLE}`,
    ),
    step('service rm batch sweep'),
    step('service rm bad'),
  ],
};
