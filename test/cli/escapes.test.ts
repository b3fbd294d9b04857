// Tests that text from tasks, nodes and other users cannot control the user's terminal.
import { test } from 'tap';
import { NOW_MS, Refusal, type Routes, startFakeAgent, weft } from './fake-agent.ts';

const EVIL = '\x1b[2J\x1b]0;EVIL\x07\x9b31m\u202ebad\n';
const SHOWN = String.raw`\u001b[2J\u001b]0;EVIL\u0007\u009b31m\u202ebad\n`;
/** Pattern of any control character except newline and tab. */
const CONTROL = /(?![\n\t])[\p{Cc}\u202e]/u;

const SERVICE = {
  ID: 'service1',
  Version: { Index: 1 },
  Spec: {
    Name: `web${EVIL}`,
    Labels: { [EVIL]: EVIL },
    TaskTemplate: { ContainerSpec: { Command: [EVIL] } },
    Mode: { Replicated: { Replicas: 1 } },
  },
  ServiceStatus: { RunningTasks: 0, DesiredTasks: 1 },
};
const TASK = {
  ID: `task1`,
  ServiceID: 'service1',
  Slot: 1,
  NodeID: 'node1',
  DesiredState: 'running',
  Spec: SERVICE.Spec.TaskTemplate,
  Status: { State: 'failed', Err: EVIL, Timestamp: new Date(NOW_MS).toISOString() },
};
const NODE = { ID: 'node1', Description: { Hostname: EVIL }, Status: { State: 'ready' } };
const ROUTES: Routes = {
  'GET /services': [SERVICE],
  'GET /services/web': SERVICE,
  'GET /services/service1': SERVICE,
  'POST /services/service1/update': { Warnings: [EVIL] },
  'GET /tasks': [TASK],
  'GET /nodes': [NODE],
  'GET /info': { Swarm: { NodeID: 'node1' } },
  'GET /networks': [{ Id: 'n1', Name: EVIL, Driver: EVIL, Scope: 'swarm' }],
  'GET /secrets': [{ ID: 's1', Spec: { Name: EVIL } }],
  'DELETE /services/web': new Refusal(409, `rpc error: ${EVIL}`),
  'GET /weft/status': {
    node: { id: 'node1', hostname: EVIL },
    tasks: [{ id: 'task1', name: 'web.1', state: 'running', error: EVIL }],
    cluster: { id: EVIL, managers: [EVIL] },
  },
  'GET /weft/endpoints': { endpoints: [{ network: EVIL, node: EVIL, task: EVIL }] },
};

test('no command prints control characters from the agent’s data', async (t) => {
  const agent = await startFakeAgent(t, ROUTES);
  for (const command of [
    'service ls',
    'service ps web --no-trunc',
    'service inspect web',
    'service inspect web --format json',
    'service update web --detach --env-add A=1',
    'service update web',
    'service rm web',
    'node ls',
    'network ls',
    'secret ls',
    'status',
    'endpoints',
  ]) {
    const { stdout, stderr } = await weft(agent, command.split(' '));
    t.match(stdout + stderr, /\\u001b/, `${command}: the text is shown`);
    t.notMatch(stdout + stderr, CONTROL, command);
  }
});

test('the CLI escapes control characters in tables and errors, while JSON output keeps the original value', async (t) => {
  const agent = await startFakeAgent(t, ROUTES);
  const { stdout } = await weft(agent, ['service', 'ps', 'web', '--no-trunc']);
  t.equal(stdout.split('\n').length, 3);
  t.ok(stdout.includes(`"${SHOWN}"`), stdout);
  const wrong = await weft(agent, ['service', 'scale', 'web\x1b[2J=x']);
  t.match(wrong.stderr, /web\\u001b\[2J=x/);
  const json = await weft(agent, ['service', 'inspect', 'web', '--format', 'json']);
  t.same(JSON.parse(json.stdout), SERVICE);
});
