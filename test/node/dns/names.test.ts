// Tests of the lazy computation of a node's zones, with a real DNS server on loopback addresses.

import { Resolver } from 'node:dns/promises';
import { once } from 'node:events';
import { type Test, test } from 'tap';
import { SILENT_LOG } from '../../../src/core/capabilities.ts';
import { systemScope } from '../../../src/io/system.ts';
import { Names, type NamesDeps } from '../../../src/node/dns/names.ts';
import { DnsServer } from '../../../src/node/dns/server/dns-server.ts';
import { ZoneBuilder } from '../../../src/node/dns/zone-builder.ts';
import { EndpointIndex } from '../../../src/node/gossip/endpoint-index.ts';
import { TASK } from '../../support/samples/endpoint-value.ts';

const GATEWAY = '127.83.0.1';
const NETWORK = {
  id: 'blue',
  name: 'blue',
  vni: 4097,
  subnet: '127.0.0.0/8',
  gateway: GATEWAY,
  ingress: false,
};
const SERVICE = {
  id: 'web',
  name: 'web',
  vips: [{ networkId: 'blue', address: '127.83.0.2' }],
  ports: [],
};
const ADDRESS = '127.83.0.5';
/** Timeout of a query, including the start of the DNS thread. */
const QUERY_TIMEOUT_MS = 30_000;

/** Creates the DNS service of the node `self`, and announces a task on `node`. */
function namesWithTaskOn(t: Test, node: string, announce: NamesDeps['announce'] = () => {}): Names {
  const view = new EndpointIndex('self');
  const deps = {
    scope: systemScope(SILENT_LOG),
    host: { nameServer: DnsServer.start },
    view,
    announce,
  };
  const names = new Names(deps, {
    stub: { host: GATEWAY, port: 0 },
    upstreams: [{ host: GATEWAY, port: 9 }],
  });
  t.teardown(() => deps.scope.close());
  names.define({ networks: [NETWORK], services: [] }, false);
  names.define({ networks: [NETWORK], services: [SERVICE] }, false);
  const added = [
    { key: 'vtep', value: { address: '192.0.2.1', port: 4789 } },
    { key: `endpoint/blue/${ADDRESS}`, value: { ...TASK, address: ADDRESS } },
  ];
  view.change({ node, added, changed: [], removed: [] });
  names.viewChanged();
  return names;
}

/** Resolves a name through the host's stub address, whose port needs no root privileges. */
async function resolve(names: Names, name: string): Promise<string[]> {
  const stub = names.listening().find(({ scope }) => scope.kind === 'host');
  const resolver = new Resolver({ timeout: QUERY_TIMEOUT_MS });
  resolver.setServers([`${GATEWAY}:${stub?.port}`]);
  return await resolver.resolve4(`${name}.blue.weft`);
}

test('a node without endpoints computes its DNS zones on the first DNS query', async (t) => {
  const definitions = t.capture(ZoneBuilder.prototype, 'define', ZoneBuilder.prototype.define);
  const names = namesWithTaskOn(t, 'other');
  t.equal(definitions().length, 0);
  t.same(await resolve(names, 'tasks.web'), [ADDRESS]);
  t.same(await resolve(names, 'web'), ['127.83.0.2']);
  t.equal(definitions().length, 1);
});

test('a node starts its DNS thread when the node gets its first local endpoint', async (t) => {
  const names = namesWithTaskOn(t, 'self');
  await once(process, 'worker');
  t.same(await resolve(names, 'tasks.web'), [ADDRESS]);
});

test('a node announces the services whose task addresses it hands out', async (t) => {
  for (const name of ['tasks.web', 'dnsrr']) {
    const announced: unknown[] = [];
    const first = Promise.withResolvers<void>();
    const names = namesWithTaskOn(t, 'other', (...entry) => {
      announced.push(entry);
      first.resolve();
    });
    const other = {
      ...SERVICE,
      id: 'db',
      name: 'db',
      vips: [{ networkId: 'blue', address: '127.83.0.3' }],
    };
    const dnsrr = { ...SERVICE, name, vips: [], names: [{ networkId: 'blue', aliases: [] }] };
    const services = [other, name === 'dnsrr' ? dnsrr : SERVICE];
    names.define({ networks: [NETWORK], services }, false);
    await resolve(names, 'db');
    await resolve(names, name);
    await first.promise;
    t.same(announced, [['lookups/web', true]], `${name}, but not a VIP`);
    names.define({ networks: [NETWORK], services: [other] }, false);
    t.same(announced.at(-1), ['lookups/web', undefined], 'a removed service leaves no entry');
  }
});

test('zones() computes the DNS zones even before the first DNS query', async (t) => {
  const networks = [...namesWithTaskOn(t, 'other').zones().networks()];
  t.match(networks, [{ name: 'blue', services: [{ name: 'web', endpoints: [{ serves: true }] }] }]);
});
