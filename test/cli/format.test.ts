import { test } from 'tap';
import { lines, type Routes, startFakeAgent, weft } from './fake-agent.ts';

const SERVICES = [
  {
    ID: 'svcsvcsvcsvcsvcsvcsvcsvcs',
    Spec: { Name: 'web', Labels: { a: '1' }, TaskTemplate: { ContainerSpec: { Image: 'nginx' } } },
    ServiceStatus: { RunningTasks: 1, DesiredTasks: 2 },
  },
  { ID: 'other', Spec: { Name: 'api' }, ServiceStatus: {} },
];
const ROUTES: Routes = {
  'GET /services': SERVICES,
  'GET /services/web': SERVICES[0],
  'GET /networks': [
    { Id: 'n1', Name: 'app\x1b[2J', Driver: 'overlay', Labels: { x: 'y=z', b: '' } },
  ],
  'GET /networks/app': { Id: 'n1', Name: 'app' },
  'GET /weft/flows': { flows: [{ protocol: 'tcp', client: 'c' }] },
  'GET /weft/status': { node: { hostname: 'host1' } },
};

test('--format prints lists and objects with Go templates', async (t) => {
  const agent = await startFakeAgent(t, ROUTES);
  for (const [command, format, expected] of [
    ['service ls', '{{.ID}} {{.Name}}', lines('other api', 'svcsvcsvcsvc web')],
    [
      'service ls',
      'table {{.Name}}\\t{{.Replicas}}',
      lines('NAME      REPLICAS', 'api       0/0', 'web       1/2'),
    ],
    ['service ls', 'table{{upper .Name}}', lines('NAME', 'API', 'WEB')],
    ['service ls', '{{json .Name}}', lines('"api"', '"web"')],
    [
      'service ls',
      'table {{.Image}}\\t{{.Mode}}',
      lines('IMAGE     MODE', '          replicated', 'nginx     replicated'),
    ],
    ['network ls', '{{.Name}}{{.Label "x"}}|{{.Label "gone"}}', lines('app\x1b[2Jy=z|')],
    [
      'network ls',
      'table {{.Name}}\\t{{.Label "x"}}\\t{{.CreatedAt}}',
      lines('NAME           x         CREATED AT', 'app\\u001b[2J   y=z'),
    ],
    ['service inspect web', '{{.Spec.Name}}: {{index .Spec.Labels "a"}}', lines('web: 1')],
    [
      'service inspect web',
      '{{range .Spec.TaskTemplate.ContainerSpec.Mounts}}x{{end}}{{.Spec.TaskTemplate.ContainerSpec.User}}',
      lines(''),
    ],
    [
      'service inspect web',
      '{{json .Spec.TaskTemplate}}',
      lines('{"ContainerSpec":{"Image":"nginx"}}'),
    ],
    ['network inspect app', '{{.ID}}', lines('n1')],
    ['flows', '{{.protocol}} {{.client}}{{.vip}}', lines('tcp c')],
    ['status', '{{.node.hostname}}', lines('host1')],
    ['stack ls', '{{.Name}}', lines('')],
  ] as const) {
    const result = await weft(agent, [...command.split(' '), '--format', format]);
    t.same(result, { code: 0, stdout: expected, stderr: '', sleeps: 0 }, `${command} ${format}`);
  }
  for (const command of ['network inspect app', 'service inspect web', 'status']) {
    const short = await weft(agent, [...command.split(' '), '-f', 'text{{""}}']);
    t.same(short, { code: 0, stdout: lines('text'), stderr: '', sleeps: 0 }, `${command} -f`);
  }
  const shown = await weft(agent, ['network', 'ls', '--format', '{{.Name}}'], {
    isInteractive: true,
  });
  t.equal(shown.stdout, lines('app\\u001b[2J'), 'a terminal gets no control characters');
});

test('--format rejects a template with an unknown field', async (t) => {
  const agent = await startFakeAgent(t, ROUTES);
  for (const [command, message] of [
    ['service ls', 'there is no field Nam, expected one of ID, Image, Mode, Name, Ports, Replicas'],
    ['service inspect web', 'Cannot use --format: there is no field Nam'],
  ] as const) {
    const result = await weft(agent, [...command.split(' '), '--format', '{{.Nam}}']);
    t.match(result, { code: 1, stdout: '' });
    t.match(result.stderr, message);
  }
});
