import { test } from 'tap';
import { PROTO_ICMPV6 } from '../../../src/core/net/packet.ts';
import type { ServiceRules } from '../../../src/protocol/options/traffic-rules.ts';
import { JOINING_SERVICE } from '../../../src/vxlan/fdb.ts';
import { JudgeRig } from './judge-rig.ts';
import { HTTP_NETWORK, NETWORKS, network, PROXY, routed, service } from './sample-cluster.ts';

const [WEB, DB] = ['10.0.2.5', '10.0.2.6'];
const OUTSIDE = { isFromHost: true };

function rigWith(rules: ServiceRules): JudgeRig {
  const rig = new JudgeRig();
  const vips = [{ networkId: 'back', address: '10.0.2.2', address6: 'fd00:2::2' }];
  rig.assign([service('web', 'front back'), { ...service('db', 'back', rules), vips }]);
  rig.place('web', 2, 5);
  rig.place('db', 2, 6);
  return rig;
}

test('the narrowest source wins, whether it allows or denies', (t) => {
  const sources = [WEB, 'web', '10.0.2.0/28', '10.0.2.0/24', 'network:front', 'any'];
  const external = ['10.0.0.7', 'hosts', '10.0.0.0/28', '10.0.0.0/24', 'outside', 'any'];
  for (const [client, order, more] of [
    [WEB, sources, {}],
    ['10.0.0.7', external, OUTSIDE],
  ] as const) {
    for (const [index, narrow] of order.slice(0, -1).entries()) {
      const wide = `${order[index + 1]}:80/tcp`;
      t.equal(
        rigWith({ allowFrom: narrow, denyFrom: wide }).ask(client, DB, more),
        `allow db/allow-from=${narrow}`,
      );
      t.equal(
        rigWith({ allowFrom: wide, denyFrom: narrow }).ask(client, DB, more),
        `deny db/deny-from=${narrow}`,
      );
    }
  }
  t.end();
});

test('among equal sources the fewest ports win, and then deny', (t) => {
  const order = ['web:80/tcp', 'web:80', 'web:80-90/tcp', 'web:tcp', 'web'];
  for (const [index, allowFrom] of order.slice(0, -1).entries()) {
    const denyFrom = order[index + 1] ?? '';
    t.equal(rigWith({ allowFrom, denyFrom }).ask(WEB, DB), `allow db/allow-from=${allowFrom}`);
  }
  t.equal(
    rigWith({ allowFrom: 'web:80-81', denyFrom: 'web:79-80' }).ask(WEB, DB),
    'deny db/deny-from=web:79-80',
  );
  t.end();
});

test('a rule for a task holds in the other family, from a link-local address and for the VIP', (t) => {
  const rig = rigWith({ denyFrom: WEB });
  const denied = `deny db/deny-from=${WEB}`;
  t.equal(rig.ask('fd00:2::5', 'fd00:2::6'), denied);
  t.equal(rig.ask('fe80::42:aff:fe00:205', 'fe80::42:aff:fe00:206', { scope: 4098 }), denied);
  t.equal(rig.ask('fd00:2::5', 'fd00:2::2', { protocol: PROTO_ICMPV6, serverPort: 0 }), denied);
  t.end();
});

test('tasks and outside clients do not get the rights of each other', (t) => {
  const unlisted = 'deny db/not-in-allow-from';
  t.equal(rigWith({ allowFrom: '10.0.0.0/8,outside,::/0' }).ask(WEB, DB), unlisted);
  t.equal(rigWith({ allowFrom: 'web,network:back' }).ask(WEB, DB, OUTSIDE), unlisted);
  t.equal(rigWith({ allowFrom: '::/0,hosts' }).ask('192.0.2.9', DB, OUTSIDE), unlisted);
  t.equal(
    rigWith({ allowFrom: 'hosts' }).ask('10.0.0.7', DB, { isRouted: true }),
    'allow db/allow-from=hosts',
  );
  t.end();
});

test('a flow waits while a party is unknown, unless the rules allow any such party', (t) => {
  const rig = rigWith({ allowFrom: 'job,10.0.2.64/26' });
  t.equal(rig.ask('10.0.2.7', DB), 'pending', 'the client is not announced');
  t.equal(rig.ask('10.0.2.70', DB), 'allow db/allow-from=10.0.2.64/26', 'a kernel VTEP');
  t.equal(rig.ask('10.0.2.7', WEB), 'allow', 'the server has no rules');
  t.equal(rig.ask(WEB, '10.0.2.99'), 'pending', 'no endpoint has the address');
  rig.place('job', 2, 7);
  t.equal(rig.ask('10.0.2.7', DB), 'pending', "the client's service is not assigned");
  rig.assign([service('db', 'back', { allowFrom: 'job' }), service('job', 'back')]);
  t.equal(rig.ask('10.0.2.7', DB), 'allow db/allow-from=job');
  rig.place('', 2, 7);
  t.equal(rig.ask('10.0.2.7', DB), 'deny db/not-in-allow-from', 'a container has the address');
  rig.place('job', 3, 7);
  rig.place('new', 3, 8);
  t.equal(rig.ask('10.0.3.7', '10.0.3.8'), 'pending', "the server's rules are not assigned");
  t.end();
});

test('a new flow waits for a container that may join a service, and an open flow does not', (t) => {
  const rig = rigWith({ allowFrom: 'web' });
  rig.place('', 2, 7, JOINING_SERVICE);
  t.equal(rig.ask('10.0.2.7', DB), 'pending');
  t.equal(rig.ask('10.0.2.7', WEB), 'allow');
  t.equal(rig.ask('10.0.2.7', DB, {}, true), 'deny db/not-in-allow-from');
  t.end();
});

test('an open connection whose ports hide its client must be allowed in both directions', (t) => {
  const rig = rigWith({ denyFrom: 'web' });
  const guessed = (clientPort: number, serverPort: number, isOpen = true): string =>
    rig.ask(DB, WEB, { isGuessed: true, clientPort, serverPort }, isOpen);
  t.equal(guessed(50_051, 40_000), 'deny db/deny-from=web');
  t.equal(guessed(5432, 20_000), 'deny db/deny-from=web');
  t.equal(guessed(40_000, 80), 'allow');
  t.equal(guessed(5432, 20_000, false), 'allow', 'the sender may open such a flow');
  t.end();
});

test('a segment that only looks like a reply needs the right to open the flow', (t) => {
  const reversed = { isGuessed: true, isReversed: true, clientPort: 40_000 };
  t.equal(rigWith({ allowFrom: 'none' }).ask(DB, WEB, reversed), 'pending');
  t.equal(rigWith({ allowFrom: 'web' }).ask(DB, WEB, reversed), 'allow');
  t.end();
});

test('rules on trial only name the rule that would refuse', (t) => {
  t.equal(rigWith({ trialAllowFrom: 'none' }).ask(WEB, DB), 'allow trial db/not-in-allow-from');
  t.equal(rigWith({ denyFrom: 'web', trialDenyFrom: '' }).ask(WEB, DB), 'deny db/deny-from=web');
  const rig = rigWith({});
  rig.assign(
    [service('web', 'back'), service('db', 'back')],
    NETWORKS.with(2, network('back', 2, 'trial')),
  );
  t.equal(rig.ask(WEB, DB), 'allow trial back/deny-by-default');
  t.end();
});

test('a list that cannot be read refuses every flow', (t) => {
  t.equal(rigWith({ denyFrom: 'label=team' }).ask(WEB, DB), 'deny db/invalid-rules');
  t.end();
});

test("a name means the stack's service as soon as that service exists", (t) => {
  const rig = rigWith({});
  const services = [
    service('web', 'back'),
    service('db', 'back', { allowFrom: 'web', stack: 'shop' }),
  ];
  rig.assign(services);
  t.equal(rig.ask(WEB, DB), 'allow db/allow-from=web');
  rig.assign([...services, service('shop_web', 'back')]);
  rig.place('shop_web', 2, 7);
  t.equal(rig.ask('10.0.2.7', DB), 'allow db/allow-from=web');
  t.equal(rig.ask(WEB, DB), 'deny db/not-in-allow-from');
  t.end();
});

test('packet threads receive only changed services, and nothing without rules', (t) => {
  const rig = new JudgeRig();
  const open = NETWORKS.slice(0, 3);
  const [web, db] = [service('web', 'back'), service('db', 'back', { allowFrom: 'web' })];
  t.equal(rig.assign([web], open), undefined);
  t.equal(rig.judge.hasRules, false);
  t.equal(rig.judge.generation, 0);
  rig.assign([web, db], open);
  t.equal(rig.assign([{ ...web }, db], [...open]), undefined);
  const change = rig.assign([web, { ...db, rules: { allowFrom: 'none' } }], open);
  t.strictSame(
    change?.services.map(({ name }) => name),
    ['db'],
  );
  t.equal(change?.networks, undefined);
  t.strictSame(rig.assign([web], open), {
    services: [],
    removedServices: [web.id, db.id],
    networks: [],
  });
  t.end();
});

test('the HTTP proxy is an outside client, also while its SYN waits at the VIP', (t) => {
  for (const [networks, index, allowFrom, expected] of [
    ['back', 2, 'outside:80', 'allow shop/allow-from=outside:80'],
    ['back', 2, 'weft-http,network:weft-http,hosts', 'deny shop/not-in-allow-from'],
    ['', 4, 'outside:80', 'allow shop/allow-from=outside:80'],
    ['', 4, 'weft-http,network:weft-http,hosts', 'deny shop/not-in-allow-from'],
    ['vault', 3, '', 'deny vault/deny-by-default'],
  ] as const) {
    const rig = new JudgeRig();
    rig.assign([PROXY, routed('shop', networks, 2, { allowFrom })], [...NETWORKS, HTTP_NETWORK]);
    rig.place('weft-http', 4, 5);
    rig.place('shop', index, 6);
    t.equal(rig.ask('10.0.4.5', `10.0.${index}.6`, { isRouted: true }), expected);
    t.equal(rig.ask('10.0.4.5', '10.0.4.2'), expected, 'held');
  }
  t.end();
});

test('a subnet of real clients matches no address that weft gives a client', (t) => {
  const peer = { isRouted: true };
  const local = { isRouted: true, isOrigin: true };
  const wide = '10.0.0.0/8,0.0.0.0/1,fd00::/8,192.0.0.0/24,241.0.0.0/8';
  const ofProxy = `${wide},::/0,10.0.4.128/25`;
  for (const [who, client, ways, list, isMatch] of [
    ['the proxy', '10.0.4.5', [local, peer], ofProxy, false],
    ['a proxy that is not announced yet', '10.0.4.9', [local], ofProxy, false],
    ['the proxy, by /0', '10.0.4.5', [local, peer], '0.0.0.0/0', true],
    ['the proxy, by its network', '10.0.4.5', [local, peer], '10.0.4.0/24', true],
    ['the proxy, by its address', '10.0.4.5', [local, peer], '10.0.4.5', true],
    ['a host, by /0', '10.0.0.7', [OUTSIDE, peer], '0.0.0.0/0', true],
    ['a host with IPv6, by /0', 'fd00::7', [OUTSIDE, peer], '::/0', true],
    ['docker_gwbridge, by /0', '192.0.0.8', [OUTSIDE, peer], '0.0.0.0/0', true],
    ['a host', '10.0.0.7', [OUTSIDE, peer], wide, false],
    ['a host with IPv6', 'fd00::7', [OUTSIDE, peer], wide, false],
    ['a host, by its network', 'fd00::7', [OUTSIDE, peer], 'fd00::/64', true],
    ['docker_gwbridge', '192.0.0.8', [OUTSIDE, peer], wide, false],
    ['docker_gwbridge, by its address', '192.0.0.8', [OUTSIDE, peer], '192.0.0.8', true],
    ['a stand-in', '241.0.0.7', [OUTSIDE, peer], '241.0.0.0/8', false],
    ['the client behind a stand-in', '241.0.0.7', [OUTSIDE, peer], '10.0.0.0/8', true],
    ["a real client in the proxy's subnet", '10.0.4.9', [OUTSIDE, peer], '10.0.0.0/8', true],
  ] as const) {
    for (const [networks, index] of [
      ['back', 2],
      ['', 4],
    ] as const) {
      const verdicts = (rules: ServiceRules) => {
        const rig = new JudgeRig();
        rig.assign([PROXY, routed('shop', networks, 2, rules)], [...NETWORKS, HTTP_NETWORK]);
        rig.place('weft-http', 4, 5);
        rig.place('shop', index, 6);
        const server = client.includes(':') ? `fd00:${index}::6` : `10.0.${index}.6`;
        return [...new Set(ways.map((way) => rig.ask(client, server, way).split(' ')[0]))];
      };
      t.same(
        [...verdicts({ allowFrom: list }), ...verdicts({ denyFrom: list })],
        isMatch ? ['allow', 'deny'] : ['deny', 'allow'],
        `${who}, to ${networks || 'weft-http'}`,
      );
    }
  }
  t.end();
});
