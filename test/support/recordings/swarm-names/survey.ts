// Runs generated stacks on two hosts, and collects the answers to all their names.

import { BUSYBOX_IMAGE } from '../../docker/docker-images.ts';
import { type OrchestratorName, startOrchestrator } from '../../docker/orchestrators.ts';
import { Lab } from '../../lab/lab.ts';
import { deploy, untilDeployed } from './deployment.ts';
import { type Answers, askAll } from './questions.ts';
import { type Plan, planOf } from './stacks.ts';

/** Number of plans that start at the same time. */
const PLANS_AT_ONCE = 3;

/** Yields the answers of each seed's plan. */
export async function* survey(
  orchestrator: OrchestratorName,
  seeds: readonly number[],
): AsyncGenerator<[Plan, Answers]> {
  const lab = new Lab();
  try {
    const cluster = await startOrchestrator(orchestrator, lab, 2, [BUSYBOX_IMAGE]);
    try {
      const waiting = seeds.map(planOf);
      while (waiting.length > 0) {
        const plans = waiting.splice(0, PLANS_AT_ONCE);
        for (const plan of plans) await deploy(cluster, plan);
        for (const plan of plans)
          yield [plan, await askAll(await untilDeployed(cluster, plan), orchestrator)];
        const services = plans.flatMap((plan) => plan.services.map(({ name }) => name));
        if (waiting.length > 0) await cluster.run('service', 'rm', ...services);
      }
    } finally {
      await cluster.stop();
    }
  } finally {
    await lab.close();
  }
}
