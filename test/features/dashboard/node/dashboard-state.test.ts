import { test } from 'tap';
import { dashboardEvents } from '../../../../src/features/dashboard/node/cluster-report.ts';
import {
  dashboardState,
  type Knowledge,
} from '../../../../src/features/dashboard/node/dashboard-state.ts';
import { NodeJournal } from '../../../../src/features/dashboard/node/node-journal.ts';
import { publicError } from '../../../../src/features/dashboard/node/node-report.ts';
import type { Observation } from '../../../../src/features/dashboard/node/report-collector.ts';
import { encodeTags } from '../../../../src/gossip/member-tags.ts';
import type { ClusterEvent } from '../../../../src/manager/events/cluster-events.ts';
import type { DashboardState } from '../../../../src/protocol/dashboard-types.ts';
import type {
  ClusterReport,
  NodeReport,
} from '../../../../src/protocol/messages/dashboard-messages.ts';
import { statusFindings } from '../../../../src/protocol/status-findings.ts';
import { statusOfExit, statusOfUnhealthy } from '../../../../src/runtime/task-steps.ts';
import { NOW_MS, sampleNode, samplePair, sampleReport, sampleTask } from './sample-reports.ts';

function seen(name: string, report: Partial<NodeReport> = {}, offsetMs = 0): Observation {
  return { node: sampleNode(name), last: { report: sampleReport(report), atMs: NOW_MS, offsetMs } };
}

/** Returns the observation of the leader `a`, which wants two tasks of `web`. */
function leader(cluster: Partial<ClusterReport> = {}): Observation {
  const services = [{ name: 'web', running: 2, desired: 2 }];
  return seen('a', {
    role: 'manager',
    cluster: { nodes: [], services, tasks: [], events: [], ...cluster },
  });
}

function stateOf(
  observations: readonly Observation[],
  more: Partial<Knowledge> = {},
): DashboardState {
  return dashboardState({
    nowMs: NOW_MS,
    viewer: { hostname: 'b', nodeId: 'b', version: '1' },
    observations,
    services: [{ id: 'w', name: 'web', vips: [], ports: [] }],
    ...{ networks: [], rules: [], announced: [], journal: [], floatingAddresses: [] },
    ...more,
  });
}

function findingsOf(...observations: readonly Observation[]): string[] {
  return stateOf(observations).health.findings.map(({ severity, text }) => `${severity}: ${text}`);
}

test('a healthy cluster gets one sentence', (t) => {
  t.same(stateOf([leader(), seen('b')]).health, {
    level: 'ok',
    summary: 'All is well: 2 of 2 nodes answer, and every service has its replicas.',
    findings: [],
  });
  t.end();
});

test('a node that keeps its tasks is not reported as down, whatever gossip says', (t) => {
  const node = {
    id: 'c',
    name: 'c',
    role: 'worker',
    availability: 'active',
    isDown: false,
  } as const;
  const nodes = [{ ...node, absence: 'agent is restarting' }];
  t.same(findingsOf(leader({ nodes }), seen('b'), { node: sampleNode('c', { state: 'dead' }) }), [
    'warning: Node c (192.0.2.1) sends no heartbeats, and keeps its tasks: agent is restarting.',
  ]);
  t.end();
});

test('a service below its replicas names the cause', (t) => {
  const services = [{ name: 'web', running: 1, desired: 2 }];
  const pending = sampleTask('web.2', { state: 'pending', error: 'no suitable node' });
  const failed = sampleTask('web.2', { state: 'failed', error: 'task: exit 1' });
  const short = 'Service web runs 1 of 2 tasks.';
  t.same(findingsOf(leader({ services })), [`warning: ${short}`]);
  const preparing = seen('b', { tasks: [sampleTask('web.2', { state: 'preparing' })] });
  t.same(findingsOf(leader({ services }), preparing), [`warning: ${short} Tasks are starting.`]);
  t.same(findingsOf(leader({ services, tasks: [pending] })), [
    `fault: ${short} Task web.2 cannot start: no suitable node`,
  ]);
  t.same(findingsOf(leader({ services }), seen('b', { tasks: [failed] })), [
    `fault: ${short} Task web.2 failed on b: exit 1`,
  ]);
  t.same(findingsOf(leader(), seen('b', { tasks: [failed] })), [
    'warning: Task web.2 failed on b: exit 1',
  ]);
  const old = { ...failed, changedAtMs: NOW_MS - 300_000 };
  t.same(findingsOf(leader(), seen('b', { tasks: [old] })), [], 'an old failure is forgotten');
  t.match(
    findingsOf(leader({ services }), seen('b', { tasks: [old] })),
    [/exit 1/],
    'unless the task was never replaced',
  );
  t.same(
    stateOf([seen('b', { tasks: [failed] })], { services: [] }).tasks,
    [],
    'a removed service has no failures',
  );
  t.equal(
    findingsOf(leader(), seen('b', { tasks: [old] }, 60_000)).length,
    1,
    'by the right clock',
  );
  t.end();
});

test('a service that starts is no problem, unless a task hangs in one state', (t) => {
  const services = [{ name: 'web', running: 1, desired: 2 }];
  const healthAfter = (ms: number) => {
    const second = sampleTask('web.2', { state: 'preparing', changedAtMs: NOW_MS - ms });
    return stateOf([leader({ services }), seen('b', { tasks: [sampleTask('web.1'), second] })])
      .health;
  };
  t.same(healthAfter(60_000), {
    level: 'ok',
    summary: 'All is well: 2 of 2 nodes answer, and tasks of 1 service are starting.',
    findings: [],
  });
  t.match(healthAfter(300_000).findings, [{ severity: 'warning', text: /Tasks are starting/ }]);
  t.end();
});

test('a crash loop is one fault, one event and one row per slot, also between two crashes', (t) => {
  const error = 'task: non-zero exit (3)';
  const failures = ['web.1', 'web.2'].flatMap((name) =>
    [1, 2, 3].map((age) =>
      sampleTask(name, {
        id: `${name}${age}`,
        state: 'failed',
        error,
        changedAtMs: NOW_MS - age * 8_000,
      }),
    ),
  );
  const observations = [
    leader(),
    seen('b', { tasks: [...failures, sampleTask('web.1'), sampleTask('web.2')] }),
  ];
  const state = stateOf(observations);
  t.match(state.health.findings, [
    {
      severity: 'fault',
      text: 'Service web keeps failing. Task web.1 failed on b: non-zero exit (3)',
      command: 'weft service logs --tail 20 web',
    },
  ]);
  t.same(
    state.events.map(({ text }) => text),
    ['Service web failed 6 times in 16s, last on b: non-zero exit (3)'],
  );
  t.same(
    state.tasks.flatMap(({ failures }) => failures?.count ?? []),
    [3, 3],
  );
  t.equal(state.tasks.length, 4);
  const later = stateOf(observations, { nowMs: NOW_MS + 60_000 });
  t.equal(later.health.level, 'warning', 'a minute without a failure ends the loop');
  t.equal(later.events.length, 3, 'and the starts appear');
  t.end();
});

test('a failed job stays a fault, and a failed `service run` is none', (t) => {
  const error = 'task: non-zero exit (1)';
  const old = seen('b', {
    tasks: [sampleTask('web.0', { state: 'failed', error, changedAtMs: 1 })],
  });
  const job = (state: 'failed' | 'completed') =>
    leader({ services: [{ name: 'web', job: { state, completed: 0, total: 1, atMs: 1 } }] });
  t.same(findingsOf(job('failed'), old), [
    'fault: Job web failed. Task web.0 failed on b: non-zero exit (1)',
  ]);
  t.same(findingsOf(job('completed'), old), []);
  t.same(
    findingsOf(leader(), seen('b', { tasks: [sampleTask('web.run', { state: 'failed', error })] })),
    [],
  );
  t.end();
});

test('a global task has the name of its host', (t) => {
  const report = seen('b', { tasks: [sampleTask('web.x7k2')] });
  const state = stateOf([{ ...report, node: sampleNode('edge-1', { id: 'x7k2' }) }]);
  t.match(state, {
    tasks: [{ name: 'web.edge-1' }],
    events: [{ text: 'Task web.edge-1 started on edge-1' }],
  });
  t.end();
});

test("a service's usage includes ended tasks, and is absent while a task is not measured", (t) => {
  const usage = [
    { id: 'web.1', service: 'web', cpus: [0.1, 0.2], memoryBytes: [5, 5] },
    { id: 'ended', service: 'web', cpus: [0.5, 0, 0], memoryBytes: [7, 0, 0] },
  ];
  const b = seen('b', { tasks: [sampleTask('web.1')], usage });
  const tasks = [sampleTask('web.2')];
  const second = { id: 'web.2', service: 'web', cpus: [0.1] };
  const c = seen('c', { tasks, usage: [{ ...second, memoryBytes: [1] }] });
  const sumOf = (other: Observation) => new Map(stateOf([b, other]).usage.services).get('web');
  t.same(sumOf(c), { cpus: [0.5, 0.1, 0.3], memoryBytes: [7, 5, 6] });
  t.equal(sumOf(seen('c', { tasks, usage: [second] }))?.memoryBytes, undefined, 'no controller');
  t.equal(sumOf({ ...c, silence: 'timeout' }), undefined, 'a silent node');
  const older = seen('c', { tasks, usage: undefined });
  t.equal(sumOf(older), undefined, 'an older node');
  t.match(stateOf([leader(), b, older]), {
    usage: { tasks: [['web.1']] },
    notes: [/no CPU or memory/],
  });
  t.end();
});

test('a node keeps its last tasks while it is silent, but not its traffic', (t) => {
  const pairs = [samplePair('web', 'db', { openFlows: 1 })];
  const lost = { ...seen('c', { tasks: [sampleTask('web.1')], pairs }), silence: 'timeout' };
  const lossy = seen('b', { losses: [{ nodeId: 'c', ratio: 1 }] });
  const state = stateOf([leader(), lossy, lost]);
  t.match(state.nodes, [
    { role: 'leader' },
    { lossRatio: 0 },
    { state: 'silent', reason: 'timeout' },
  ]);
  t.match(state.tasks, [{ name: 'web.1', nodeId: 'c' }]);
  t.same(state.edges, []);
  t.same(
    state.health.findings.map(({ code }) => code),
    ['node-silent'],
  );
  t.end();
});

test('many lost nodes stay readable, and point to the serving node', (t) => {
  const dead = [...'cdefghi'].map((name) => ({ node: sampleNode(name, { state: 'dead' }) }));
  const findings = findingsOf(seen('b'), ...dead);
  t.match(findings[0], 'Node b, which serves this page, reaches no other node');
  t.same(findings.slice(5), ['fault: 3 more findings of this kind concern g, h, i.']);
  t.end();
});

test('without a leader, one fault replaces the lost sessions, and nodes count the tasks', (t) => {
  const cutOff = (hostname: string): Observation => {
    const findings = statusFindings({ node: { hostname }, cluster: { connected: false } });
    return seen(hostname, { findings, tasks: [sampleTask(`web.${hostname}`)] });
  };
  const state = stateOf([cutOff('b'), cutOff('c')]);
  t.same(
    state.health.findings.map(({ code }) => code),
    ['no-leader'],
  );
  t.match(state.services, [{ running: 2, desired: undefined }]);
  t.match(state.notes, [/desired replicas are unknown/]);
  t.same(findingsOf(leader(), cutOff('b')), ['warning: Node b has no session with the leader.']);
  t.end();
});

test('an older node is no fault, and gossip supplies the containers', (t) => {
  const container = {
    id: 'x',
    name: 'shell',
    nodeId: 'c',
    state: 'running',
    addresses: [],
  } as const;
  const observations = [leader(), { node: sampleNode('c', { isTooOld: true }) }];
  const state = stateOf(observations, { announced: [container] });
  t.match(state, { health: { level: 'ok' }, notes: [/Node c runs an older weft/] });
  t.same(state.tasks, [container]);
  t.end();
});

test('reports loss, and the warnings of all managers once', (t) => {
  const warn = (hostname: string) => statusFindings({ node: { hostname }, problems: ['Clock'] });
  const losses = [
    { nodeId: 'a', ratio: 0.25 },
    { nodeId: 'c', ratio: 1 / 32 },
  ];
  t.same(
    findingsOf(
      leader(),
      seen('b', { losses, findings: warn('b') }),
      seen('c', { findings: warn('c') }),
    ),
    ['warning: On b: Clock (also on c)', 'warning: Node b has lost recent probes: 25 % to a.'],
  );
  t.end();
});

test('a node that answers queries but no probes has a blocked port', (t) => {
  t.match(findingsOf(leader(), seen('b', { losses: [{ nodeId: 'a', ratio: 1 }] })), [
    'fault: Node b gets no answer from a on the data path port',
  ]);
  t.end();
});

test('adds up the traffic of all nodes, and separates refusals from edges', (t) => {
  const open = samplePair('web', 'db', { openFlows: 2, openConnections: 2, sentBytesPerSecond: 5 });
  const problem = {
    reason: 'rule',
    rule: 'r',
    protocol: 'tcp',
    port: 7,
    count: 3,
    ageMs: 500,
    flowId: 'f',
  };
  const refused = samplePair('a;b', 'db', {
    accepted: 9,
    problems: [{ outcome: 'refused', ...problem }],
  });
  const trial = samplePair('new', 'db', {
    accepted: 1,
    problems: [{ outcome: 'trial', ...problem }],
  });
  const state = stateOf([
    leader(),
    seen('b', { pairs: [open, refused] }),
    seen('c', { pairs: [open, trial] }),
  ]);
  t.same(
    state.edges.map(({ from, openConnections, bytesPerSecond }) => [
      from.name,
      openConnections,
      bytesPerSecond,
    ]),
    [
      ['web', 4, 10],
      ['new', 0, 0],
    ],
  );
  t.match(state.refusals, [
    { port: '7/tcp', rule: 'r', count: 3, lastAtMs: NOW_MS - 500, isTrial: false },
    { isTrial: true },
  ]);
  t.same(
    state.health.findings.map(({ command }) => command),
    ["weft flows --refused --from 'a;b' --to db"],
  );
  t.end();
});

function dockerEvent(
  Type: ClusterEvent['Type'],
  Action: ClusterEvent['Action'],
  Attributes: Record<string, string>,
): ClusterEvent {
  return {
    Type,
    Action,
    Actor: { ID: '', Attributes },
    scope: 'swarm',
    time: 0,
    timeNano: NOW_MS * 1e6,
  };
}

test('merges the events of the leader and the journal, without names of images or secrets', (t) => {
  const events = [
    dockerEvent('service', 'create', { name: 'web' }),
    dockerEvent('secret', 'create', { name: 'password' }),
    {
      ...dockerEvent('service', 'update', { name: 'web', 'image.new': 'a:2' }),
      isSpecChange: true,
    },
    dockerEvent('service', 'update', { name: 'web' }),
    dockerEvent('service', 'update', { name: 'web', 'replicas.old': '1', 'replicas.new': '2' }),
  ].flatMap(dashboardEvents);
  const journal = new NodeJournal({ epochMs: () => NOW_MS + 1 });
  const member = { address: '192.0.2.3', meta: encodeTags(new Map([['hostname', 'c']])) };
  journal.sessionChanged(false);
  journal.sessionChanged(true);
  journal.memberChanged('joined', member);
  journal.servicesChanged(undefined, [{ id: 'o', name: 'old' }]);
  t.same(journal.events, [], 'the start of an agent is no event');
  journal.servicesChanged([], [{ id: 'w', name: 'web' }]);
  journal.memberChanged('failed', member);
  t.same(
    stateOf([leader({ events })], { journal: journal.events }).events.map(({ text }) => text),
    [
      'Node c is down',
      'Service web was created',
      'Service web was changed',
      'Service web was scaled from 1 to 2',
    ],
  );
  for (let count = 0; count < 30; count++) journal.sessionChanged(count % 2 === 1);
  t.equal(journal.events.length, 20);
  t.equal(stateOf([leader({ events })], { journal: journal.events }).events.length, 20);
  t.end();
});

test("a worker gets a task's error without text from its spec or its output", (t) => {
  const hidden = ' (a manager shows the details)';
  for (const [error, shown] of [
    [statusOfExit({ exitCode: 1, endedAtMs: 0 }, undefined).error, 'task: non-zero exit (1)'],
    [
      statusOfExit({ exitCode: 137, outOfMemory: true, endedAtMs: 0 }, undefined).error,
      'task: non-zero exit (137): out of memory (OOMKilled)',
    ],
    [
      statusOfExit({ exitCode: 127, endedAtMs: 0 }, 'secret').error,
      `task: non-zero exit (127)${hidden}`,
    ],
    [
      statusOfUnhealthy({ exitCode: 0 }, 'secret').error,
      `task: dockerexec: unhealthy container${hidden}`,
    ],
    ['no suitable node (insufficient resources on 2 nodes)', undefined],
    ['task: the node restarted', undefined],
    ['No such image: secret', `No such image${hidden}`],
    ['expanding env "KEY=secret{{"', `error${hidden}`],
  ] as const) {
    t.equal(publicError(error ?? ''), shown ?? error);
  }
  t.end();
});
