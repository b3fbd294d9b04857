import { test } from 'tap';
import {
  expandTemplate,
  expandVariable,
  type TemplateContext,
  templateFault,
} from '../../src/manager/spec/templates.ts';
import { FakeAgent } from '../support/manager-agent.ts';
import { ManagerLab, serviceSpec } from '../support/manager-lab.ts';

const CONTEXT: TemplateContext = {
  service: { id: 's1', name: 'web', labels: { tier: 'front', 'a.b': '{{.Task.ID}}' } },
  node: { id: 'n1', hostname: 'alpha', architecture: 'x86_64', os: 'linux' },
  task: { id: 't1', name: 'web.2.t1', slot: '2' },
};

for (const [text, expected] of [
  ['plain $& }} text', 'plain $& }} text'],
  ['{{.Node.Hostname}}-{{.Node.ID}}-{{.Service.Name}}', 'alpha-n1-web'],
  ['{{ .Service.ID }}/{{.Task.ID}}/{{.Task.Name}}/{{.Task.Slot}}', 's1/t1/web.2.t1/2'],
  ['{{.Node.Platform.OS}} {{.Node.Platform.Architecture}}', 'linux x86_64'],
  ['{{.Service.Labels.tier}} {{.Service.Labels.none}}|', 'front |'],
  ['{{index .Service.Labels "a.b"}} is not expanded again', '{{.Task.ID}} is not expanded again'],
] as const) {
  test(`the manager expands the template ${text}`, (t) => {
    t.equal(expandTemplate(text, CONTEXT), expected);
    t.equal(templateFault(text), undefined);
    t.end();
  });
}

for (const [text, fault] of [
  ['a {{.Service}} b', '{{.Service}}'],
  ['{{.Task.Slot}} {{printf "%s" .Task.ID}}', '{{printf "%s" .Task.ID}}'],
  ['{{.constructor}}', '{{.constructor}}'],
  ['{{}}', '{{}}'],
  ['x {{.Task.Slot', '{{.Task.Slot'],
] as const) {
  test(`the manager reports the unsupported action in the template ${text}`, (t) => {
    t.equal(templateFault(text), fault);
    t.ok(expandTemplate(text, CONTEXT).includes(fault));
    t.end();
  });
}

test('templates are expanded in the value of an environment variable but not in its name', (t) => {
  t.equal(expandVariable('{{A}}={{.Task.Slot}}=', CONTEXT), '{{A}}=2=');
  t.equal(expandVariable('A', CONTEXT), 'A');
  t.end();
});

test('a node receives the hostname and environment variables of its tasks with templates expanded', async (t) => {
  const lab = await ManagerLab.start();
  t.teardown(() => lab.stop());
  const agents = await Promise.all(['alpha', 'beta'].map((host) => FakeAgent.join(lab, host)));
  const ContainerSpec = {
    Command: ['/bin/server'],
    Hostname: '{{.Node.Hostname}}-{{.Task.Slot}}',
    Env: ['NAME={{.Service.Name}}', 'NODE={{.Node.ID}}'],
  };
  const spec = serviceSpec('web', 2, { task: { ContainerSpec } });
  t.equal((await lab.post('/services/create', spec)).status, 201);
  await lab.time.advance(1_000);
  for (const agent of agents) {
    const [task] = agent.running;
    t.equal(task?.hostname, `${agent.hostname}-${task?.slot}`);
    t.same(task?.env, ['NAME=web', `NODE=${agent.id}`]);
  }
});
