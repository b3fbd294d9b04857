import { test } from 'tap';
import { RuleNames } from '../../../src/dataplane/rules/rule-names.ts';
import { NodeRules } from '../../../src/node/forwarding/node-rules.ts';
import type { Announced } from '../../../src/node/gossip/endpoint-index.ts';
import { FlowEvent } from '../../../src/routing-mesh/connections/flow-event.ts';
import { NETWORKS, service } from '../../dataplane/rules/sample-cluster.ts';

function rulesOfDb() {
  const known = { networks: NETWORKS, services: [service('db', 'back', { allowFrom: 'none' })] };
  const endpoints = [{} as Announced];
  const rules = new NodeRules(known, { ofService: () => endpoints });
  rules.changes();
  return { known, endpoints, rules };
}

test('a removed service keeps its rules until its last endpoint is gone', (t) => {
  const { known, endpoints, rules } = rulesOfDb();
  known.services = [];
  t.strictSame(rules.changes(), []);
  endpoints.pop();
  t.match(rules.changes(), [{ change: { removedServices: ['id-db'] } }]);
  t.equal(rules.nameOf(new RuleNames().numberOf('db/not-in-allow-from')), 'db/not-in-allow-from');
  t.end();
});

test('counts refused, ended and trial flows by rule', (t) => {
  const { rules } = rulesOfDb();
  const rule = new RuleNames().numberOf('db/not-in-allow-from');
  const events: Partial<FlowEvent>[] = [
    { kind: 'refused', refusal: 'rule', rule },
    { kind: 'end', end: 'rule', rule },
    { kind: 'would-refuse', trialRule: rule },
    { kind: 'end', end: 'fin', rule, trialRule: rule },
    { kind: 'refused', refusal: 'no-backend', rule },
  ];
  for (const event of events) rules.count(Object.assign(new FlowEvent(), event));
  t.strictSame(rules.refusals(), [
    { rule: 'db/not-in-allow-from', mode: 'enforced', count: 2 },
    { rule: 'db/not-in-allow-from', mode: 'trial', count: 1 },
  ]);
  t.end();
});

test('forgets the oldest names of removed rules, and never a current name', (t) => {
  const names = new RuleNames();
  const numbers = Array.from({ length: 4_100 }, (_, index) => names.numberOf(`rule ${index}`));
  names.trim(() => new Set(numbers.slice(0, 1)));
  const known = numbers.slice(0, 5).map((number) => names.nameOf(number));
  t.strictSame(known, ['rule 0', undefined, undefined, undefined, 'rule 4']);
  t.not(names.numberOf('costarring'), names.numberOf('liquid'), 'names with the same hash');
  t.end();
});
