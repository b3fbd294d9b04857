import { test } from 'tap';
import { isOpen } from './gates.ts';
import {
  DISASTER_KINDS,
  drawPlan,
  FAULT_KINDS,
  isOfGate,
  ROUTER_FAULT_KINDS,
  STATEFUL,
  type Step,
} from './plan.ts';

const PLANS = Array.from({ length: 30 }, (_, index) => drawPlan(index + 1, 180));
const STEPS = PLANS.flatMap(({ steps }) => steps);
const SERVICES = PLANS.flatMap(({ services }) => services);

function distinct(values: readonly unknown[]): string[] {
  return [...new Set(values.filter((value) => value !== undefined).map(String))].sort();
}

function kindsOf(steps: readonly Step[]): string[] {
  return steps.flatMap(({ faults = [] }) => faults.map(({ kind }) => kind));
}

test('a seed determines its plan, and a shorter plan is the start of a longer one', async (t) => {
  const [short, full] = [drawPlan(1, 60), drawPlan(1, 180)];
  t.strictSame(full, PLANS[0]);
  t.notSame(full.steps, PLANS[1]?.steps);
  t.ok(short.steps.length < full.steps.length);
  t.strictSame(short, { ...full, seconds: 60, steps: full.steps.slice(0, short.steps.length) });
});

test('the default seeds draw every kind of cluster and service', async (t) => {
  t.same(distinct(PLANS.map(({ nodes }) => nodes.length)), ['3', '4', '5']);
  t.same(distinct(PLANS.map(({ nodes }) => nodes.filter((n) => n.isManager).length)), ['1', '3']);
  t.same(distinct(SERVICES.map(({ runtime }) => runtime)), ['container', 'process']);
  const combinations = SERVICES.map(({ network, family, balance, publishedPort, backlog }) =>
    [network, family, balance, publishedPort === undefined, backlog].join(),
  );
  t.ok(distinct(combinations).length > 36, 'more than half of the 72 combinations');
});

test('the default seeds draw every operation and fault', async (t) => {
  const operations =
    'backup canary drain enable forbid permit protect reboot restart route scale update upgrade'.split(
      ' ',
    );
  t.same(distinct(STEPS.map(({ operation }) => operation?.kind)), operations);
  t.same(distinct(kindsOf(STEPS)), [...FAULT_KINDS, ...DISASTER_KINDS].sort());
  t.ok(
    PLANS.some(({ steps }) => steps.every(({ faults }) => faults === undefined)),
    'no fault',
  );
  t.ok(
    STEPS.some(({ operation }) => operation?.kind === 'update' && operation.service === STATEFUL),
  );
  const durations = STEPS.flatMap(({ faults = [] }) => faults)
    .filter(({ kind }) => kind !== 'task-crash')
    .map(({ durationMs }) => durationMs);
  t.ok(Math.min(...durations) >= 1_000 && Math.max(...durations) <= 25_000);
  const duringRules = STEPS.filter(
    (step) => step.operation?.kind === 'forbid' && step.isFaultFirst,
  );
  t.same(distinct(kindsOf(duringRules)), ['sigkill', 'sigstop']);
});

test('even short plans have faults during an update, two faults, crashes and a lost quorum', async (t) => {
  const steps = PLANS.flatMap(({ seed }) => drawPlan(seed, 60).steps);
  const pairs = steps.filter(({ faults }) => faults?.length === 2);
  t.not(kindsOf(steps.filter(({ operation }) => operation?.kind === 'update')).length, 0);
  t.ok(kindsOf(steps).includes('task-crash'));
  t.ok(kindsOf(pairs).includes('lost-quorum'));
  t.ok(pairs.some((step) => distinct(kindsOf([step])).length === 2));
  t.ok(pairs.every(({ faults = [] }) => faults[0]?.node !== faults[1]?.node));
});

test('ten runs of 120 s have several reboots, and each disaster several times', async (t) => {
  const steps = PLANS.slice(0, 10).flatMap(({ seed }) => drawPlan(seed, 120).steps);
  const kinds = [...kindsOf(steps), ...steps.map(({ operation }) => operation?.kind)];
  for (const kind of ['reboot', ...DISASTER_KINDS])
    t.ok(kinds.filter((one) => one === kind).length >= 3, kind);
});

test('the default seeds draw routes on every kind of network', async (t) => {
  const routed = SERVICES.filter(({ hostName }) => hostName !== undefined);
  t.same(distinct(routed.map(({ name }) => name)), [
    'bare',
    'hashed',
    'holding',
    'metered',
    'sticky',
  ]);
  t.same(distinct(routed.map(({ network }) => network ?? 'none')), [
    'encrypted',
    'fast',
    'none',
    'userspace',
  ]);
  const updated = STEPS.map(({ operation }) => operation?.kind === 'update' && operation.service);
  t.ok(updated.includes('weft-http') && updated.includes('bare'));
});

test('each plan protects a host and a prefix, an upgraded one after `http enable`', async (t) => {
  for (const { seed, services, steps, startsOld, nodes } of PLANS) {
    const gated = services.filter(({ gate }) => gate !== undefined);
    const start = [
      ...(startsOld ? [...nodes.map(() => 'upgrade'), 'enable'] : []),
      ...gated.map(({ name }) => name),
    ];
    const first = steps
      .slice(0, start.length)
      .map(({ operation: one }) =>
        one?.kind === 'protect' && !isOpen(one.protection) ? one.owner : one?.kind,
      );
    t.same(
      [distinct(gated.map(({ gate }) => gate)), first],
      [['host', 'prefix'], start],
      `${seed}`,
    );
  }
});

test('the default seeds add, change and remove protections during faults and proxy updates', async (t) => {
  const changes = PLANS.flatMap(({ steps }) => {
    const all = steps.flatMap(({ operation, faults }) =>
      operation?.kind === 'protect' ? { ...operation, faults } : [],
    );
    return all.flatMap(({ owner, protection: next, faults, updatesProxy }, at) => {
      const last = all.slice(0, at).findLast((one) => one.owner === owner)?.protection;
      if (last === undefined) return [];
      const isRotated = last.password && next.password && last.password !== next.password;
      const kind = isOpen(last) ? 'add' : isOpen(next) ? 'remove' : isRotated ? 'rotate' : 'change';
      return `${kind} ${updatesProxy ? 'proxy' : faults && 'fault'}`;
    });
  });
  for (const kind of ['add', 'change', 'remove', 'rotate'])
    t.ok(changes.includes(`${kind} fault`) && changes.includes(`${kind} proxy`), kind);
  const faults = 'lost-leader partition power-cut sigkill sigstop sigterm'.split(' ');
  t.same(distinct(kindsOf(STEPS.filter(isOfGate))), faults);
});

test('no protection changes between a backup and its restore, which would undo it', async (t) => {
  const kinds = STEPS.flatMap((step) => [step.operation?.kind, ...kindsOf([step])]);
  const order = kinds.filter((kind) => /backup|protect|restore/.test(kind ?? '')).join(' ');
  t.match(order, 'backup restore');
  t.notMatch(order, 'backup protect');
});

test('ten seeds across sites draw both modes, and the steps of sites', async (t) => {
  const plans = Array.from({ length: 10 }, (_, index) => drawPlan(index + 1, 180, true));
  const steps = plans.flatMap((plan) => plan.steps);
  t.same(distinct(plans.map(({ encryption }) => encryption)), ['all', 'between-sites']);
  const layouts = plans.map(({ nodes }) => nodes.map((n) => `${n.site}${n.isManager ? 'm' : ''}`));
  t.same(distinct(layouts), ['1m,2m,3m,2', '1m,2m,3m,2,1']);
  const faults = [...FAULT_KINDS, ...ROUTER_FAULT_KINDS, 'clock-step', 'hung-engine'].sort();
  t.same(distinct(kindsOf(steps)), faults);
  const modes = steps.map(({ operation }) =>
    operation?.kind === 'encryption' ? operation.mode : undefined,
  );
  t.same(distinct(modes), ['all', 'between-sites']);
});
