// Generates the stacks whose names are compared. A change here needs a new recording.
import { BUSYBOX_IMAGE } from '../../docker/docker-images.ts';
import { SITE_RESOLVER } from '../../docker/orchestrators.ts';
import { seededRandom } from '../../seed.ts';

export const SEEDS: readonly number[] = Array.from({ length: 30 }, (_, index) => index + 1);

export interface PlannedService {
  readonly stack: string;
  /** Name in the stack file. */
  readonly key: string;
  readonly name: string;
  /** Full names of the networks, in the order of the stack file. */
  readonly networks: readonly string[];
  /** Aliases by network. */
  readonly aliases: Readonly<Record<string, readonly string[]>>;
  readonly hostname: string | undefined;
  /** A `starting` task never gets its first check. */
  readonly health: 'none' | 'healthy' | 'starting';
  readonly hasDns: boolean;
  readonly endpointMode: 'vip' | 'dnsrr';
  readonly isGlobal: boolean;
  /** Host of each task. Placement is pinned, because an answer can depend on it. */
  readonly hosts: readonly string[];
}

/** Two stacks that share a network. Every stack and network has the seed in its name. */
export interface Plan {
  readonly seed: number;
  readonly stacks: readonly string[];
  readonly shared: string;
  readonly services: readonly PlannedService[];
}

type Pick = <Item>(...items: readonly Item[]) => Item;

export function planOf(seed: number): Plan {
  const random = seededRandom(seed);
  const pick: Pick = (...items) => items[Math.floor(random.next() * items.length)]!;
  const [shop, blog] = [`shop${seed}`, `blog${seed}`];
  // The shared network's name sorts before, between or after those of the stacks' networks.
  const shared = `${pick('all', 'edge', 'wide')}${seed}`;
  const [front, back, own] = [`${shop}_front`, `${shop}_back`, `${blog}_front`];
  const service = (stack: string, key: string, ...choices: readonly string[][]) =>
    drawService(pick, stack, key, pick(...choices));
  const services = [
    service(shop, 'app', [front, back], [shared, back], [back, shared], [front, shared, back]),
    service(shop, 'db', [back], [back], [front, back], [back, shared]),
    service(blog, pick('db', 'db', 'web'), [shared], [own, shared]),
  ];
  if (pick(true, false)) services.push(service(shop, 'web', [front], [back, front], [shared]));
  return { seed, stacks: [shop, blog], shared, services };
}

function drawService(
  pick: Pick,
  stack: string,
  key: string,
  networks: readonly string[],
): PlannedService {
  const aliases = networks.map((network) => [
    network,
    pick<string[]>([], [], [], ['store'], [`${key}-alias`], ['store', 'api.internal']),
  ]);
  const hosts = pick(
    ['host1'],
    ['host2'],
    ['host1', 'host2'],
    ['host1', 'host2'],
    ['host2', 'host2'],
  );
  const isGlobal = new Set(hosts).size === 2 && pick(true, false, false);
  const hostname = pick(
    undefined,
    undefined,
    key,
    pick('db', 'store'),
    `${key}-host`,
    `${key}.corp.internal`,
    `${key}-{{.Node.Hostname}}`,
    `${stack}-${key}-{{.Task.${isGlobal ? 'ID' : 'Slot'}}}`,
    `{{.Service.Name}}-{{.Task.${isGlobal ? 'ID' : 'Slot'}}}`,
  );
  return {
    stack,
    key,
    name: `${stack}_${key}`,
    networks,
    aliases: Object.fromEntries(aliases),
    hostname,
    health: pick('none', 'none', 'none', 'none', 'healthy', 'starting'),
    hasDns: pick(true, false, false),
    endpointMode: pick('vip', 'vip', 'dnsrr'),
    isGlobal,
    hosts,
  };
}

/**
 * Returns a name for a task that is the same in every run: `SERVICE@HOST`. The scheduler decides which
 * slot goes to which host, so only tasks that share a host have their slot, as in `SERVICE.2@HOST`.
 */
export function labelOf({ name, hosts }: PlannedService, host: string, slot = 0): string {
  return `${name}${hosts[0] === hosts[1] ? `.${slot}` : ''}@${host}`;
}

/** Returns each task's label, and its task name, container ID and host name as questions have them. */
export function tasksOf(service: PlannedService): { label: string; names: string[] }[] {
  return service.hosts.map((host, index) => {
    const label = labelOf(service, host, index + 1);
    const hostname = service.hostname?.includes('.Task.')
      ? `<hostname:${label}>`
      : service.hostname?.replace('{{.Node.Hostname}}', host);
    return { label, names: [`<task:${label}>`, `<id:${label}>`, hostname ?? `<id:${label}>`] };
  });
}

const HEALTH_CHECKS = {
  none: undefined,
  healthy: { test: ['CMD', 'true'], interval: '5s', timeout: '5m' },
  starting: { test: ['CMD', 'false'], interval: '1h', start_period: '2h' },
};

/** Returns the file of one of a plan's stacks. */
export function stackFile({ services, shared }: Plan, stack: string): string {
  const own = services.filter((service) => service.stack === stack);
  const keyOf = (network: string) => network.replace(`${stack}_`, '');
  const networks = own
    .flatMap((service) => service.networks)
    .map((name) => [keyOf(name), name === shared ? { external: true } : {}]);
  const entries = own.map((service) => {
    const attachments = service.networks.map((name) => [
      keyOf(name),
      { aliases: service.aliases[name] },
    ]);
    const fields = {
      image: BUSYBOX_IMAGE,
      command: ['serve'],
      hostname: service.hostname,
      networks: Object.fromEntries(attachments),
      healthcheck: HEALTH_CHECKS[service.health],
      dns: service.hasDns ? [SITE_RESOLVER] : undefined,
      deploy: { endpoint_mode: service.endpointMode, ...placementOf(service) },
    };
    return [service.key, fields];
  });
  return JSON.stringify({
    version: '3.8',
    services: Object.fromEntries(entries),
    networks: Object.fromEntries(networks),
  });
}

function placementOf({ isGlobal, hosts }: PlannedService): object {
  if (isGlobal) return { mode: 'global' };
  const placement =
    new Set(hosts).size === 1
      ? { constraints: [`node.hostname==${hosts[0]}`] }
      : { max_replicas_per_node: 1 };
  return { replicas: hosts.length, placement };
}
