import type { Mount } from '../../../protocol/docker/container-spec.ts';
import { scopedName } from '../../../protocol/docker/namespace.ts';
import { isGlobal, isJob } from '../../../protocol/docker/service-spec.ts';
import {
  MIGRATION_LABEL,
  MIGRATION_SOURCE_LABEL,
} from '../../../protocol/options/swarm-migration.ts';
import { list, map, NOWHERE, scalar, type TreeNode } from '../compose/tree.ts';
import { writeYaml } from '../compose/write-yaml.ts';
import { composeService, type Declarations, type Fields } from './compose-service.ts';
import type { PortableService } from './portable-spec.ts';
import { configPath, isOverlay, portableOptions } from './shared-objects.ts';
import { ownLabels, type SwarmState, stackOf } from './swarm-objects.ts';

/** Service with its place in a stack file. */
export interface ImportedService extends PortableService {
  /** Name of the service in the stack file. */
  readonly key: string;
  /** Name of the service in weft. Differs from the Swarm's name for a service outside a stack. */
  readonly newName: string;
}

/** Services that share a stack file. */
export interface ImportedStack {
  readonly name: string;
  readonly services: readonly ImportedService[];
}

/** Constraint that no node meets, because the name is reserved (RFC 2606). */
export const STANDBY_CONSTRAINT = 'node.hostname==standby.invalid';

/** Assigns each service its name in the stack. Services of the Swarm's stack keep their names. */
export function importedStack(name: string, services: readonly PortableService[]): ImportedStack {
  const keys = new Keys(name);
  const isScoped = (service: PortableService) => service.name.startsWith(scopedName(name, ''));
  for (const service of services.filter(isScoped)) keys.of(service.name);
  return {
    name,
    services: services.map((service) => {
      const key = keys.of(service.name);
      return { ...service, key, newName: scopedName(name, key) };
    }),
  };
}

/** Returns the text of the Compose file of a stack. */
export function stackFile({ name, services }: ImportedStack, swarm: SwarmState): string {
  const top = new TopLevel(name, swarm);
  const entries = services.map(({ key, name: oldName, newName, spec }) => {
    // Clients must still find a renamed service. Every service is also known by its key.
    const aliases = oldName === newName || oldName === key ? [] : [oldName];
    return [key, composeService(spec, aliases, top)];
  });
  return toYaml({ services: Object.fromEntries(entries), ...top.fields });
}

/** Returns the text of the override file that deploys a stack's services without tasks. */
export function standbyFile({ services }: ImportedStack): string {
  const entries = services
    .filter(({ spec }) => !isJob(spec))
    .map(({ key, name, newName, spec }) => {
      const labels = {
        [MIGRATION_LABEL]: 'standby',
        [MIGRATION_SOURCE_LABEL]: name === newName ? undefined : name,
      };
      const noTasks = isGlobal(spec)
        ? { placement: { constraints: [STANDBY_CONSTRAINT] } }
        : { replicas: 0 };
      return [key, { deploy: { labels, ...noTasks } }];
    });
  return toYaml({ services: Object.fromEntries(entries) });
}

/** Unique keys for the objects of one kind in a Compose file. */
class Keys {
  readonly #prefix: string;
  /** Key of each object. The map is BOUNDED by the Swarm's objects. */
  readonly #keys = new Map<string, string>();

  constructor(stack: string) {
    this.#prefix = scopedName(stack, '');
  }

  /**
   * Returns an object's name without the stack's prefix, in the characters that keys allow.
   *
   * @param identity - Text that distinguishes the object from all others.
   */
  of(name: string, identity: string = name): string {
    const known = this.#keys.get(identity);
    if (known !== undefined) return known;
    const short = name.startsWith(this.#prefix) ? name.slice(this.#prefix.length) : name;
    const wanted = (short || name).replace(/[^\w.-]+/g, '-');
    const taken = new Set(this.#keys.values());
    let key = wanted;
    for (let count = 2; taken.has(key); count += 1) key = `${wanted}-${count}`;
    this.#keys.set(identity, key);
    return key;
  }
}

type Kind = 'networks' | 'volumes' | 'secrets' | 'configs';

/**
 * Top-level declarations of a stack file. Every object keeps its name in the Swarm. The stack
 * creates the networks and configs that it owns in the Swarm, and the others are external.
 */
class TopLevel implements Declarations {
  readonly #stack: string;
  readonly #swarm: SwarmState;
  /** Keys and declarations of each kind. The map is BOUNDED by the Swarm's objects. */
  readonly #kinds = new Map<Kind, { keys: Keys; declared: Map<string, Fields> }>();

  constructor(stack: string, swarm: SwarmState) {
    this.#stack = stack;
    this.#swarm = swarm;
  }

  get fields(): Fields {
    return Object.fromEntries(
      [...this.#kinds].map(([kind, { declared }]) => [kind, Object.fromEntries(declared)]),
    );
  }

  network(name: string): string {
    const network = this.#swarm.networks.find(({ Name }) => Name === name);
    if (network === undefined || !isOverlay(network) || stackOf(network.Labels) !== this.#stack) {
      return this.#declare('networks', name, { external: true });
    }
    return this.#declare('networks', name, {
      attachable: network.Attachable || undefined,
      internal: network.Internal || undefined,
      enable_ipv6: network.EnableIPv6 || undefined,
      driver_opts: portableOptions(network),
      labels: ownLabels(network.Labels),
    });
  }

  secret(name: string): string {
    return this.#declare('secrets', name, { external: true });
  }

  config(name: string): string {
    const config = this.#swarm.configs.find(({ Spec }) => Spec.Name === name);
    if (config === undefined || stackOf(config.Spec.Labels) !== this.#stack) {
      return this.#declare('configs', name, { external: true });
    }
    return this.#declare('configs', name, {
      file: configPath(config),
      template_driver: config.Spec.Templating?.Name,
      labels: ownLabels(config.Spec.Labels),
    });
  }

  volume({ Source = '', VolumeOptions }: Mount): string {
    const { Labels: labels, DriverConfig } = VolumeOptions ?? {};
    const fields = { labels, driver: DriverConfig?.Name, driver_opts: DriverConfig?.Options };
    return this.#declare('volumes', Source, fields);
  }

  #declare(kind: Kind, name: string, fields: Fields): string {
    const known = this.#kinds.get(kind) ?? { keys: new Keys(this.#stack), declared: new Map() };
    this.#kinds.set(kind, known);
    const declaration = { name, ...fields };
    // Services may give one volume different options, so each variant gets its own key.
    const key = known.keys.of(name, JSON.stringify(declaration));
    known.declared.set(key, declaration);
    return key;
  }
}

function toYaml(fields: Fields): string {
  const root = toTree(fields);
  return writeYaml(root?.kind === 'map' ? root : map([], NOWHERE));
}

/** Converts a value to a YAML tree. Omits undefined values, and empty lists and mappings. */
function toTree(value: unknown): TreeNode | undefined {
  if (Array.isArray(value)) {
    const items = value.flatMap((item) => toTree(item) ?? []);
    return items.length === 0 ? undefined : list(items, NOWHERE);
  }
  if (typeof value === 'object' && value !== null) {
    const entries = Object.entries(value).flatMap(([key, inner]) => {
      const node = toTree(inner);
      return node === undefined ? [] : [[key, node] as const];
    });
    return entries.length === 0 ? undefined : map(entries, NOWHERE);
  }
  const isScalar =
    typeof value === 'string' || typeof value === 'number' || typeof value === 'boolean';
  return isScalar || value === null ? scalar(value, NOWHERE) : undefined;
}
