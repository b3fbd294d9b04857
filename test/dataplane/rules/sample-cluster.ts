import { RuleBook } from '../../../src/dataplane/rules/rule-book.ts';
import type { DenyByDefault, ServiceRules } from '../../../src/protocol/options/traffic-rules.ts';
import type {
  NetworkAssignment,
  ServiceAssignment,
} from '../../../src/protocol/session-protocol.ts';

/** Returns the network 10.0.INDEX.0/24, fd00:INDEX::/64. Its ID is its name. */
export function network(
  name: string,
  index: number,
  denyByDefault?: DenyByDefault,
): NetworkAssignment {
  return {
    id: name,
    name,
    vni: 4096 + index,
    subnet: `10.0.${index}.0/24`,
    gateway: `10.0.${index}.1`,
    subnet6: `fd00:${index}::/64`,
    gateway6: `fd00:${index}::1`,
    ingress: index === 0,
    hostReach: true,
    ...(denyByDefault && { denyByDefault }),
  };
}

/** Returns a service on the named networks. */
export function service(name: string, networks: string, rules?: ServiceRules): ServiceAssignment {
  const names = networks.split(' ').map((networkId) => ({ networkId, aliases: [] }));
  return { id: `id-${name}`, name, vips: [], ports: [], names, ...(rules && { rules }) };
}

export const NETWORKS: readonly NetworkAssignment[] = [
  network('ingress', 0),
  network('front', 1),
  network('back', 2),
  network('vault', 3, 'enforced'),
];

export const HTTP_NETWORK: NetworkAssignment = { ...network('weft-http', 4), isHttp: true };
export const PROXY: ServiceAssignment = {
  ...service('weft-http', ''),
  names: [],
  httpProxy: { usesAcme: false },
};

/** Returns a service with a route, whose VIP is 10.0.4.HOST. `networks` may be empty. */
export function routed(
  name: string,
  networks: string,
  host: number,
  rules?: ServiceRules,
): ServiceAssignment {
  const http = { vip: `10.0.4.${host}`, routes: [{ host: `${name}.test`, prefix: '', port: 80 }] };
  return { ...service(name, networks, rules), ...(networks === '' && { names: [] }), http };
}

export const SAMPLE_BOOK: RuleBook = new RuleBook(
  [
    service('web', 'front back', { denyFrom: 'outside:22,10.0.1.9' }),
    service('batch', 'back vault'),
    service('db', 'back', {
      allowFrom: 'network:back,batch:5432,wbe',
      denyFrom: 'batch',
      trialAllowFrom: 'web:5432/tcp',
    }),
    service('keys', 'vault'),
    service('cache', 'back vault'),
  ],
  NETWORKS,
);
