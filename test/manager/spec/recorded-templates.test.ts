import { readFileSync } from 'node:fs';
import { test } from 'tap';
import { describeHost, FakeAgent } from '../../support/manager/manager-agent.ts';
import { ManagerLab } from '../../support/manager/manager-lab.ts';
import {
  createCase,
  createSources,
  type Post,
  TEMPLATE_CASES,
  type TemplateCase,
  type TemplateResult,
  withoutIds,
} from '../../support/recordings/template-cases.ts';

/** Results of Docker Engine 28.5.2, recorded by `test/support/recordings/record-templates.ts`. */
const RECORDED: readonly (TemplateCase & { readonly result: TemplateResult })[] = JSON.parse(
  readFileSync(
    new URL('../../support/recordings/recorded-templates.json', import.meta.url),
    'utf8',
  ),
);
/** Start of the engine's error, which names steps that a task of weft never reaches. */
const ENGINE_STEPS = /^starting container failed: unable to get \w+ from \w+ store: /;

async function resultOf(agent: FakeAgent, service: string): Promise<TemplateResult> {
  const { body } = await agent.lab.get(`/tasks?filters={"service":["${service}"]}`);
  if (body[0].Status.Err !== undefined) return { rejected: withoutIds(body[0].Status.Err) };
  const task = agent.running.find(({ serviceName }) => serviceName === service);
  const file = task?.files?.find(({ path }) => path === '/out');
  if (file === undefined) return { output: task?.env[0]?.replace('OUT=', '') ?? '' };
  return {
    output: atob(agent.assignments?.contents?.find(({ id }) => id === file.contentId)?.data ?? ''),
  };
}

test('templates give the same results and errors as in Docker Swarm', async (t) => {
  t.same(
    RECORDED.map(({ result: _, ...one }) => one),
    TEMPLATE_CASES,
    'the recording is current',
  );
  const lab = await ManagerLab.start();
  t.teardown(() => lab.stop());
  const agent = await FakeAgent.join(lab, 'host1');
  await agent.report([], { description: { ...describeHost('host1'), runtimes: ['docker'] } });
  const post: Post = (path, body) => lab.post(path, body);
  const sources = await createSources(post);
  const refusals: (string | undefined)[] = [];
  for (const [index, one] of RECORDED.entries()) {
    refusals.push(await createCase(post, `case${index}`, one, sources));
  }
  await lab.time.advance(1_000);
  for (const [index, { kind, text, driver, result }] of RECORDED.entries()) {
    const refused = refusals[index];
    const found = refused === undefined ? await resultOf(agent, `case${index}`) : { refused };
    const rejected = 'rejected' in result ? result.rejected.replace(ENGINE_STEPS, '') : undefined;
    // weft reads an empty driver name as no driver. Docker fails every task with such a config.
    if (driver === '') t.same(found, { output: text });
    else
      t.same(
        found,
        rejected === undefined ? result : { rejected },
        `${kind} ${JSON.stringify(text)}`,
      );
  }
});
