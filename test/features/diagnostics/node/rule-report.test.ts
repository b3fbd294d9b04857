import { test } from 'tap';
import { RuleBook } from '../../../../src/dataplane/rules/rule-book.ts';
import { checkRules, listRules } from '../../../../src/features/diagnostics/node/rule-report.ts';
import { EndpointIndex } from '../../../../src/node/gossip/endpoint-index.ts';
import {
  HTTP_NETWORK,
  NETWORKS,
  PROXY,
  routed,
  SAMPLE_BOOK,
  service,
} from '../../../dataplane/rules/sample-cluster.ts';

const view = new EndpointIndex('self');
const value = {
  ...{ networkId: 'front', address: '10.0.1.9', mac: '02:42:0a:00:01:09', serviceId: 'id-web' },
  ...{ taskId: 'kq5', state: 'active', primary: true, names: ['web.1.kq5'] },
};
view.change({ node: 'self', added: [{ key: 'a', value }], changed: [], removed: [] });

function check(question: string) {
  const [from = '', to = '', ports] = question.split(' ');
  return checkRules(SAMPLE_BOOK, view, { from, to, ports });
}

test('explains the deciding rules, the beaten rules, the trial and a misspelled name', (t) => {
  t.strictSame(check('batch db').explanation, [
    'Traffic from batch to db is partly allowed.',
    'Rule db/deny-from=batch refuses all traffic except 5432/tcp, 5432/udp.',
    'That rule takes precedence over db/allow-from=network:back.',
    'Rule db/allow-from=batch:5432 allows 5432/tcp, 5432/udp.',
    'That rule takes precedence over db/deny-from=batch, db/allow-from=network:back.',
    'On trial, rule db/deny-from=batch would refuse 5432/tcp, 5432/udp.',
    'Rule db/allow-from=wbe matches nothing: no service has that name.',
  ]);
  t.strictSame(check('batch cache').explanation.slice(1), [
    'The open network allows this traffic on network back, because no rule matches.',
    'Rule vault/deny-by-default refuses this traffic on network vault.',
  ]);
  t.match(
    check('web web').explanation.at(-1),
    /deny-from=10.0.1.9 can change the result for some addresses/,
  );
  t.end();
});

test('suggests a command that reverses the result', (t) => {
  const cases = [
    ['web db', 'allowed', '--deny-from-add web db'],
    ['batch db 6379/tcp', 'refused', '--allow-from-add batch:6379/tcp db'],
    ['batch db', 'partly', '--deny-from-rm batch db'],
    ['batch keys', 'refused', '--allow-from-add batch keys'],
    ['hosts db ping', 'refused', '--allow-from-add hosts:ping db'],
    ['2001:db8::9 db 80', 'refused', "--allow-from-add '[2001:db8::9]:80' db"],
    ['outside web 22', 'refused', '--deny-from-rm outside:22 web'],
    ['web.1 web', 'refused', '--deny-from-rm 10.0.1.9 web'],
    ['web keys', 'unreachable', '--network-add vault web'],
  ] as const;
  for (const [question, result, flags] of cases) {
    t.has(check(question), { result, command: `weft service update ${flags}` }, question);
  }
  t.end();
});

test("finds the server as the client's DNS does, or by one of its tasks", (t) => {
  const aliases = { db: ['store', 'twice'], cache: ['twice'], keys: ['store'], batch: ['keys'] };
  const services = SAMPLE_BOOK.services.map((service) => ({
    ...service,
    names: (service.names ?? []).map((one) => ({
      ...one,
      aliases: Reflect.get(aliases, service.name),
    })),
  }));
  const book = new RuleBook(services, SAMPLE_BOOK.networks);
  for (const [from, to, server] of [
    ['web.1', 'store', 'db'],
    ['10.0.1.9', 'Store', 'db'],
    ['service:web', 'store', 'db'],
    ['keys', 'store', 'keys'],
    ['web', 'keys', 'batch'],
    ['keys', 'keys', 'keys'],
    ['batch', 'web.1', 'web'],
  ] as const) {
    const expected = checkRules(SAMPLE_BOOK, view, { from, to: server });
    t.strictSame(checkRules(book, view, { from, to }), expected, `${from} ${to}`);
  }
  t.throws(() => checkRules(book, view, { from: 'outside', to: 'store' }), {
    message: /^Cannot find "store"/,
  });
  t.throws(() => checkRules(book, view, { from: 'web', to: 'twice' }), {
    message: 'Cannot identify "twice": it may be db or cache',
  });
  t.end();
});

test("names the Compose key for a stack's service, whose next deployment replaces its rules", (t) => {
  const services = SAMPLE_BOOK.services.map((one) => ({ ...one, stack: 'shop' }));
  const book = new RuleBook(services, SAMPLE_BOOK.networks);
  const named = services.map((one) => (one.name === 'keys' ? { ...one, name: 'shop_keys' } : one));
  for (const [rules, from, to, step] of [
    [
      new RuleBook(named, book.networks),
      'batch',
      'shop_keys',
      'add "batch" to services.keys.x-weft-allow-from',
    ],
    [book, 'web', 'db', 'add "web" to services.db.x-weft-deny-from'],
    [book, 'batch', 'db', 'remove "batch" from services.db.x-weft-deny-from'],
    [book, 'web', 'keys', 'add "vault" to services.web.networks'],
  ] as const) {
    t.equal(
      checkRules(rules, view, { from, to, ports: undefined }).composeEdit,
      `In the Compose file of stack shop, ${step}. Then deploy the stack.`,
    );
  }
  t.equal(check('web db').composeEdit, undefined);
  t.end();
});

test('names an unknown party and invalid ports', (t) => {
  t.throws(() => check('wbe db'), { status: 404, message: /Cannot find "wbe" among the services/ });
  t.throws(() => check('web nothing'), { status: 404, message: /"nothing"/ });
  t.throws(() => check('web db http'), {
    status: 400,
    message: /^Cannot read "db:http": expected a port/,
  });
  t.end();
});

test("lists a service's rules in order of precedence, and the defaults of its networks", (t) => {
  const names = (service: string) =>
    listRules(SAMPLE_BOOK, service).map(
      ({ mode, name, isUnmatched }) => `${mode} ${name}${isUnmatched ? ' ?' : ''}`,
    );
  t.strictSame(names('db'), [
    'enforced db/allow-from=batch:5432',
    'enforced db/deny-from=batch',
    'enforced db/allow-from=wbe ?',
    'enforced db/allow-from=network:back',
    'enforced db/not-in-allow-from',
    'trial db/allow-from=web:5432/tcp',
    'trial db/deny-from=batch',
    'trial db/not-in-allow-from',
  ]);
  t.strictSame(names('keys'), ['enforced vault/deny-by-default']);
  t.end();
});

test('the HTTP proxy counts as outside, and its network connects nobody else', (t) => {
  const services = [
    ...[PROXY, routed('blog', '', 2), routed('wiki', '', 3), service('db', 'back')],
    routed('shop', 'back', 4, { allowFrom: 'weft-http' }),
  ];
  const book = new RuleBook(services, [...NETWORKS, HTTP_NETWORK]);
  const ask = (from: string, to: string) => checkRules(book, view, { from, to, ports: '80/tcp' });
  t.has(ask('weft-http', 'shop'), {
    explanation: [
      'Traffic from weft-http to shop:80/tcp is refused.',
      'Rules see the HTTP proxy as "outside", and not its clients.',
      'Rule shop/not-in-allow-from refuses this traffic.',
      'Rule shop/allow-from=weft-http matches nothing: the HTTP proxy is "outside".',
    ],
    command: 'weft service update --allow-from-add outside:80/tcp shop',
  });
  t.equal(ask('weft-http', 'blog').result, 'allowed');
  t.match(ask('weft-http', 'db'), { explanation: [/has no HTTP route/], command: undefined });
  for (const to of ['wiki', 'weft-http']) {
    t.match(ask('blog', to), { result: 'unreachable', command: undefined }, to);
  }
  t.has(listRules(book, 'shop')[0], { from: 'weft-http', isUnmatched: true });
  t.end();
});

test('a check says where an address rule misses the proxy or the hosts', (t) => {
  const services = [
    PROXY,
    routed('office', 'back', 2, { allowFrom: '10.0.0.0/8' }),
    routed('shop', 'back', 3, { denyFrom: '10.0.0.0/8' }),
    routed('closed', 'back', 4, { denyFrom: '0.0.0.0/0,::/0' }),
    routed('near', 'back', 5, { denyFrom: '10.0.4.0/24' }),
    routed('one', 'back', 6, { denyFrom: '10.0.4.5' }),
  ];
  const book = new RuleBook(services, [...NETWORKS, HTTP_NETWORK]);
  for (const [from, to, ports, result, last] of [
    ['weft-http', 'office', '80', 'refused', /matches no HTTP request/],
    ['weft-http', 'shop', '80', 'allowed', /matches no HTTP request/],
    ['weft-http', 'closed', '80', 'refused', /refuses this traffic/],
    ['10.0.0.7', 'closed', '80', 'refused', /refuses this traffic/],
    ['192.0.2.9', 'closed', '80', 'refused', /refuses this traffic/],
    ['weft-http', 'near', '80', 'refused', /refuses this traffic/],
    ['weft-http', 'one', '80', 'allowed', /check an address instead/],
    ['10.0.0.7', 'office', '80', 'refused', /matches no hosts/],
    ['10.9.0.1', 'office', '80', 'allowed', /HTTP route to port 80 are refused/],
    ['10.9.0.1', 'shop', '80', 'refused', /HTTP route to port 80 are allowed/],
    ['10.9.0.1', 'shop', '81', 'refused', /refuses this traffic/],
    ['192.0.2.9', 'office', '80', 'refused', /refuses this traffic/],
  ] as const) {
    const check = checkRules(book, view, { from, to, ports });
    t.match([check.result, check.explanation.at(-1)], [result, last], `${from} to ${to}:${ports}`);
  }
  t.end();
});
