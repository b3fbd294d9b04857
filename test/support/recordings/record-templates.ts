// Prints the results of the templates of `template-cases.ts` on a real Docker Swarm. Needs root:
//
//     WEFT_TEST_DOCKERD=PATH node test/support/recordings/record-templates.ts >test/support/recordings/recorded-templates.json

import { once } from 'node:events';
import { request } from 'node:http';
import { json } from 'node:stream/consumers';
import { DockerEngine } from '../docker/docker-engine.ts';
import { eventually } from '../lab/cluster.ts';
import { Lab } from '../lab/lab.ts';
import {
  createCase,
  createSources,
  type Post,
  TEMPLATE_CASES,
  type TemplateResult,
  withoutIds,
} from './template-cases.ts';

async function resultOf(engine: DockerEngine, service: string): Promise<TemplateResult> {
  const docker = async (...args: string[]) => (await engine.docker(args)).stdout.trim();
  const { Err, ContainerStatus } = await eventually(`the task of ${service} ends`, async () => {
    const id = await docker('service', 'ps', '--quiet', service);
    if (id === '') return undefined;
    const [{ Status }] = JSON.parse(await docker('inspect', '--type', 'task', id));
    return ['complete', 'failed', 'rejected'].includes(Status.State) ? Status : undefined;
  });
  if (Err !== undefined) return { rejected: withoutIds(Err) };
  const printed = await docker('logs', ContainerStatus.ContainerID);
  return { output: Buffer.from(printed, 'base64').toString('latin1') };
}

async function record(engine: DockerEngine): Promise<object[]> {
  const post: Post = async (path, body) => {
    const headers = { 'content-type': 'application/json' };
    const sent = request({ socketPath: engine.socket, method: 'POST', path, headers });
    const [response] = await once(sent.end(JSON.stringify(body)), 'response');
    return { body: (await json(response)) as object };
  };
  await engine.docker(['swarm', 'init', '--advertise-addr', engine.host.address]);
  const sources = await createSources(post);
  const recorded: object[] = [];
  for (const [index, one] of TEMPLATE_CASES.entries()) {
    const refused = await createCase(post, `case${index}`, one, sources);
    const result = refused === undefined ? await resultOf(engine, `case${index}`) : { refused };
    recorded.push({ ...one, result });
  }
  return recorded;
}

const lab = new Lab();
try {
  const engine = await DockerEngine.start(lab, lab.addHost('host1'));
  console.log(JSON.stringify(await record(engine).finally(() => engine.stop()), undefined, 2));
} finally {
  await lab.close();
}
