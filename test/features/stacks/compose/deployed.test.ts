// Tests that follow every Compose service key from the file to the node's assignment.
import { type Test, test } from 'tap';
import { bindReferences } from '../../../../src/features/stacks/compose/api-objects.ts';
import { formatProblem } from '../../../../src/features/stacks/compose/stack-error.ts';
import type { StackPlan } from '../../../../src/features/stacks/compose/stack-plan.ts';
import { FakeAgent } from '../../../support/manager/manager-agent.ts';
import { type Answer, ManagerLab } from '../../../support/manager/manager-lab.ts';
import { DEPLOY_SAMPLES, fieldOf, SAMPLES, webWith } from './samples.ts';

/** Each service key and `deploy` key, with the YAML fragment that sets the key. */
const FIELDS: readonly (readonly [key: string, fields: string])[] = [
  ...Object.entries(SAMPLES).map(([key, value]) => [key, fieldOf(key, value)] as const),
  ...Object.entries(DEPLOY_SAMPLES).map(
    ([key, value]) => [`deploy.${key}`, `, deploy: {${key}: ${value}}`] as const,
  ),
];

interface Deployed {
  /** Response of the manager to the request that creates the service. */
  readonly answer: Answer;
  /** First task and the services in the node's assignments, as JSON. */
  readonly assigned: string;
}

/** Deploys the plan's `web` service to a new single-node cluster with fixed settings. */
async function deploy(t: Test, plan: StackPlan): Promise<Deployed> {
  const lab = await ManagerLab.start();
  t.teardown(() => lab.stop());
  const description = {
    hostname: 'alpha',
    platform: { architecture: 'x86_64', os: 'linux' },
    resources: { nanoCpus: 8e9, memoryBytes: 2 ** 36 },
    agentVersion: '0.1.0',
    runtimes: ['process', 'docker'],
  };
  const agent = await FakeAgent.join(lab, 'alpha', 'worker', {
    description,
    advertiseAddress: '192.0.2.9',
  });
  for (const network of plan.networks) await lab.post('/networks/create', network);
  const makeAll = async (kind: 'secrets' | 'configs'): Promise<Map<string, string>> => {
    const ids = new Map<string, string>();
    for (const spec of plan[kind]) {
      const Data = Buffer.from(spec.Data).toString('base64');
      ids.set(spec.Name, (await lab.post(`/${kind}/create`, { ...spec, Data })).body.ID);
    }
    return ids;
  };
  const [secrets, configs] = [await makeAll('secrets'), await makeAll('configs')];
  const web = plan.services.find(({ key }) => key === 'web');
  if (web === undefined) throw new Error('The plan has no service web');
  const spec = bindReferences(web.spec, { networks: new Map(), secrets, configs });
  const answer = await lab.post('/services/create', spec);
  await lab.time.advance(1_000);
  const { networks = [], services = [] } = agent.assignments ?? {};
  const names = [secrets, configs, new Map(networks.map(({ name, id }) => [name, id]))];
  const ids = new Map(names.flatMap((map) => [...map].map(([name, id]) => [id, name] as const)));
  ids.set(answer.body.ID, 'SERVICE');
  for (const { id } of agent.running) ids.set(id, 'TASK');
  // Replace IDs with names. IDs are random and depend on the number of earlier objects.
  const text = JSON.stringify([agent.running[0], services]).replaceAll(
    /\b[a-z0-9]{25}\b/g,
    (id) => ids.get(id) ?? id,
  );
  return { answer, assigned: text };
}

/**
 * Serializes the spec fields of `web` that affect a running task, omitting scheduling fields. Omits
 * the image and container labels for the process runtime.
 */
function ofTasks({ services }: StackPlan): string {
  const { runtime, spec } = services.find(({ key }) => key === 'web') ?? {};
  const { ContainerSpec = {}, LogDriver, Networks, Resources } = spec?.TaskTemplate ?? {};
  const { Image, Labels, ...container } = ContainerSpec;
  const own = runtime === 'docker' ? ContainerSpec : container;
  return JSON.stringify([own, LogDriver, Networks, Resources?.Limits]);
}

for (const runtime of ['docker', 'process'] as const) {
  test(`every Compose key of a ${runtime} service either reaches the service's node or causes a warning`, async (t) => {
    const own = (fields: string): string => {
      if (runtime === 'docker') return fields;
      const command = fields.startsWith(', command:') ? '' : ', command: y';
      return `${fields}${command}, x-weft-runtime: process`;
    };
    const usual = await webWith(own(''));
    const { assigned: before } = await deploy(t, usual);
    const usualTexts = usual.warnings.map(formatProblem);
    for (const [key, fields] of FIELDS) {
      const plan = await webWith(own(fields));
      if (key === 'profiles') {
        t.equal(plan.services.length, 1, 'the profile is inactive');
        continue;
      }
      const { answer, assigned } = await deploy(t, plan);
      t.equal(answer.status, 201, `${key} is accepted: ${answer.body.message ?? ''}`);
      const isNamed = plan.warnings.map(formatProblem).some((text) => !usualTexts.includes(text));
      const isOfTasks = ofTasks(plan) !== ofTasks(usual);
      const isAssigned = assigned !== before;
      t.ok(
        isNamed ? !isAssigned : isAssigned || !isOfTasks,
        `${key} reaches the node or causes a warning`,
      );
    }
  });
}
