import { test } from 'tap';
import {
  type TemplateContext,
  TemplateExpander,
} from '../../../src/manager/spec/template-expander.ts';
import { expandContainer } from '../../../src/manager/spec/templates.ts';
import type { ContainerSpec } from '../../../src/protocol/docker/container-spec.ts';
import { FakeAgent } from '../../support/manager/manager-agent.ts';
import { ManagerLab, serviceSpec } from '../../support/manager/manager-lab.ts';

const CONTEXT: TemplateContext = {
  service: { id: 's1', name: 'web', labels: { tier: 'front', 'a.b': '{{.Task.ID}}', '2fa': 'on' } },
  node: { id: 'n1', hostname: 'alpha', architecture: 'x86_64', os: 'linux' },
  task: { id: 't1', name: 'web.2.t1', slot: '2' },
};

const expand = (container: ContainerSpec) =>
  expandContainer(container, new TemplateExpander(CONTEXT));

for (const [text, expected] of [
  ['plain $& }} text', 'plain $& }} text'],
  ['{{.Node.Hostname}}-{{.Node.ID}}-{{.Service.Name}}', 'alpha-n1-web'],
  ['{{ .Service.ID }}/{{.Task.ID}}/{{.Task.Name}}/{{.Task.Slot}}', 's1/t1/web.2.t1/2'],
  ['{{.Node.Platform.OS}} {{.Node.Platform.Architecture}}', 'linux x86_64'],
  ['{{.Service.Labels.tier}} {{.Service.Labels.none}}|', 'front |'],
  ['{{.Service.Labels.2fa}} {{.Service.Labels.constructor}}|', 'on |'],
  ['{{.Node}}', '{n1 alpha {x86_64 linux}}'],
  ['{{index .Service.Labels "a.b"}} is not expanded again', '{{.Task.ID}} is not expanded again'],
] as const) {
  test(`the manager expands the template ${text}`, (t) => {
    t.equal(expand({ Hostname: text }).Hostname, expected);
    t.end();
  });
}

for (const [text, message] of [
  ['{{.constructor}}', "can't evaluate field constructor"],
  ['{{join}}', 'error calling join: expected a separator'],
  ['{{printf "%200000s" "a"}}', 'the templates add more than 131072 characters'],
  ['{{printf "%c" -1}}', 'out of range'],
] as const) {
  test(`the manager refuses the template ${text}`, (t) => {
    t.throws(() => expand({ Hostname: text }), { name: 'TemplateError', message });
    t.end();
  });
}

test('templates are expanded in the paths, labels and driver options of a mount', (t) => {
  const mountOf = (text: string) =>
    ({
      Type: 'volume',
      Source: text,
      Target: `/${text}`,
      ReadOnly: true,
      VolumeOptions: {
        NoCopy: true,
        Labels: { '{{key}}': text },
        DriverConfig: { Name: '{{name}}', Options: { device: text } },
      },
    }) as const;
  const Mounts = [mountOf('{{join "-" .Service.Name .Task.Slot}}')];
  t.strictSame(expand({ Mounts }), { Mounts: [mountOf('web-2')] });
  t.end();
});

test('templates are expanded in the value of an environment variable but not in its name', (t) => {
  t.same(expand({ Env: ['{{A}}={{.Task.Slot}}=', 'A'] }).Env, ['{{A}}=2=', 'A']);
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
