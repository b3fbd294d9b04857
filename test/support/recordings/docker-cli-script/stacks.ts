import type { Chapter } from '../../docker/docker-cli.ts';
import { step } from './step.ts';

const COMPOSE = `version: "3.9"
services:
  web:
    image: weft/busybox
    command: ["sleep", "1000000"]
    environment: { MODE: production }
    networks: [front]
    stop_signal: SIGKILL
    deploy:
      replicas: 2
      endpoint_mode: dnsrr
      labels: { weft.runtime: process, tier: front }
      update_config: { parallelism: 0, monitor: 1s }
  worker:
    image: weft/busybox
    command: ["sleep", "1000000"]
    networks: [front]
    stop_signal: SIGKILL
    deploy:
      mode: global
      endpoint_mode: dnsrr
      labels: { weft.runtime: process }
networks:
  front:
    driver: overlay
`;

/** Variant of {@link COMPOSE} with three `web` replicas and no `worker` service. */
const SMALLER = COMPOSE.replace(/ {2}worker:[\s\S]*?(?=networks:\n {2}front)/, '').replace(
  'replicas: 2',
  'replicas: 3',
);

/** Chapter on stacks deployed from Compose files. */
export const STACKS: Chapter = {
  name: 'stacks',
  steps: [
    step('stack ls'),
    step('stack deploy --resolve-image never -c - shop', {
      input: COMPOSE,
      masks: { order: true },
    }),
    step('stack ls'),
    step("stack ls --format '{{.Name}} {{.Services}}'"),
    step('stack services shop', { until: /2\/2[\s\S]*3\/3|3\/3[\s\S]*2\/2/ }),
    step("stack services shop --filter name=shop_web --format '{{.Name}} {{.Replicas}}'"),
    step('stack services -q shop', { masks: { order: true } }),
    step('stack services nosuch'),
    step('stack ps shop', {
      until: /(Running +Running[\s\S]*){5}/,
      masks: { order: true, nodes: true },
    }),
    step("stack ps shop --filter desired-state=running --format '{{.Name}}'", {
      masks: { order: true, patterns: [[/worker\..*$/gm, 'worker.<ID>']] },
    }),
    step('stack ps nosuch'),
    step(
      "service inspect shop_web --format '{{json .Spec.Labels}} {{json .Spec.TaskTemplate.ContainerSpec.Labels}}'",
    ),
    step("network inspect shop_front --format '{{json .Labels}} {{.Driver}}'"),
    step('stack deploy --resolve-image never --prune -c - shop', {
      input: SMALLER,
      masks: { order: true },
    }),
    step('stack services shop', { until: /3\/3/ }),
    step('stack config -c -', { input: SMALLER }),
    step('stack deploy -c - shop', { input: 'version: "3.9"\nservices: nonsense\n' }),
    step('stack deploy -c - Bad/Name', { input: SMALLER }),
    step('stack rm nosuch'),
    step('stack rm shop', { masks: { order: true } }),
    step('stack ls'),
    step("network ls --filter name=shop_ --format '{{.Name}}'", { until: /^$/ }),
  ],
};
