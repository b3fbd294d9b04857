import { EventEmitter, once } from 'node:events';
import { test } from 'tap';
import { SILENT_LOG } from '../../../../src/core/capabilities.ts';
import { EngineNames } from '../../../../src/features/containers/driver/engine-names.ts';
import type {
  EngineContainer,
  EngineEndpoint,
  EngineNetwork,
} from '../../../../src/io/docker/engine-objects.ts';

function network(id: string, name: string, driver: string): EngineNetwork {
  const ipam = { driver: 'default', options: {}, subnets: [] };
  return {
    id,
    name,
    driver,
    scope: 'local',
    internal: false,
    ipv6: false,
    options: {},
    labels: {},
    ipam,
    endpoints: [],
  };
}

const NETWORKS = [
  network('n0', 'bridge', 'bridge'),
  network('n1', 'project', 'bridge'),
  network('n2', 'other', 'bridge'),
  network('n3', 'backend', 'weft'),
];

function container(
  id: string,
  name: string,
  on: Record<string, readonly string[]>,
): EngineContainer {
  const endpoints = Object.entries(on).map(([networkId, aliases]): EngineEndpoint => {
    const networkName = NETWORKS.find((one) => one.id === networkId)?.name ?? '';
    const addresses = { address: '', address6: '', mac: '' };
    return { networkName, networkId, endpointId: `${id}-${networkId}`, ...addresses, aliases };
  });
  return {
    imageId: 'sha256:1',
    id,
    name,
    labels: {},
    state: 'running',
    endpoints,
    hostname: id,
    isRunning: true,
    isPaused: false,
    pid: 1,
    health: undefined,
    networkMode: 'n',
    stopSignal: 15,
    sandboxKey: '/run/x',
    dns: [],
  };
}

test('the agent tracks container names on local Docker networks through connects, renames and disconnects', async (t) => {
  const containers = new Map(
    [
      container('web', 'shop-web-1', { n0: [], n1: ['web'], n3: [] }),
      container('db', 'shop-db-1', { n1: ['db'], n2: ['store'] }),
      container('else', 'elsewhere', { n2: ['db2'] }),
      container('far', 'far', { n0: [], n3: ['peer'] }),
    ].map((one) => [one.id, one]),
  );
  const told = new EventEmitter();
  const names = new EngineNames({
    log: SILENT_LOG,
    client: {
      networks: async (isWanted) => NETWORKS.filter(({ driver }) => isWanted(driver)),
      containers: async () => [...containers.values()],
      container: async (id) => containers.get(id),
    },
    wanted: () => new Set(['web', 'far']),
    changed: (found) => told.emit('names', Object.fromEntries(found)),
  });
  const after = async (act: () => void): Promise<unknown> => {
    const next = once(told, 'names');
    act();
    return (await next)[0];
  };
  const event = (action: string, id: string, attributes: Record<string, string> = {}) =>
    names.event({ type: attributes.container ? 'network' : 'container', action, id, attributes });

  const project = ['db', 'shop-db-1', 'shop-web-1', 'web'];
  t.same(await after(() => void names.connected()), { web: project });

  const other = { name: 'other', type: 'bridge', container: 'web' };
  containers.set('web', container('web', 'shop-web-1', { n1: ['web'], n2: [], n3: [] }));
  const both = await after(() => event('connect', 'n2', other));
  t.same(both, { web: [...project, 'db2', 'else', 'elsewhere', 'store'].sort() });

  containers.set('db', container('db', 'renamed', { n1: ['db'], n2: ['store'] }));
  await after(() => event('rename', 'db'));
  const left = await after(() => event('disconnect', 'n2', other));
  t.same(left, { web: ['db', 'renamed', 'shop-web-1', 'web'] });

  t.same(await after(() => event('disconnect', 'n1', { ...other, name: 'project' })), {});
});
