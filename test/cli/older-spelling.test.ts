import { test } from 'tap';
import { startFakeAgent, weft } from './fake-agent.ts';

test('`service update` edits a health check that an older manager spells `HealthCheck`', async (t) => {
  const Test = ['CMD', 'true'];
  const TaskTemplate = { ContainerSpec: { Image: 'app', HealthCheck: { Test, Retries: 4 } } };
  const agent = await startFakeAgent(t, {
    'GET /services/web': { ID: 'web', Spec: { Name: 'web', TaskTemplate } },
    'POST /services/web/update': {},
  });
  await weft(agent, ['service', 'update', '-d', '--health-retries', '2', 'web']);
  const sent = agent.requests.at(-1)?.body as { TaskTemplate: typeof TaskTemplate };
  t.strictSame(sent.TaskTemplate.ContainerSpec, {
    Image: 'app',
    Healthcheck: { Test, Retries: 2 },
  });
});
