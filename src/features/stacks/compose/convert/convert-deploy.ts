import type {
  GenericResourceSpec,
  Placement,
  ResourceRequirements,
  RestartPolicy,
  ServiceMode,
  UpdateConfig,
} from '../../../../protocol/docker/service-spec.ts';
import { present, presentOrNone } from '../present.ts';
import type { Section } from '../section.ts';
import { textOf } from '../tree.ts';

const MODES = ['replicated', 'global', 'replicated-job', 'global-job'] as const;

/** Converts `deploy.mode`, `deploy.replicas` and `scale` to a service mode. */
export function convertMode(service: Section, deploy: Section | undefined): ServiceMode {
  const mode = deploy?.choice('mode', MODES) ?? 'replicated';
  const scale = service.integer('scale', 0);
  const replicas = deploy?.integer('replicas', 0);
  if (scale !== undefined && replicas !== undefined && scale !== replicas) {
    service.fail(
      'scale',
      `${scale} differs from deploy.replicas ${replicas}: expected one of them`,
    );
  }
  const count = replicas ?? scale;
  if (mode === 'global' || mode === 'global-job') {
    if (count !== undefined) {
      const [section, key] =
        replicas !== undefined && deploy !== undefined ? [deploy, 'replicas'] : [service, 'scale'];
      section.fail(key, `is for the modes replicated and replicated-job, not ${mode}`);
    }
    return mode === 'global' ? { Global: {} } : { GlobalJob: {} };
  }
  if (mode === 'replicated') return { Replicated: { Replicas: count ?? 1 } };
  return { ReplicatedJob: { MaxConcurrent: count ?? 1, TotalCompletions: count ?? 1 } };
}

const ACTIONS = ['pause', 'continue', 'rollback'] as const;
const ORDERS = ['stop-first', 'start-first'] as const;

/** Converts `deploy.update_config` or `deploy.rollback_config`. */
export function convertUpdate(section: Section | undefined): UpdateConfig | undefined {
  if (section === undefined) return undefined;
  const action = section.choice('failure_action', ACTIONS);
  const isLoop = section.path.at(-1) === 'rollback_config' && action === 'rollback';
  if (isLoop) section.ignore('failure_action', 'a failed rollback pauses');
  return {
    Parallelism: section.integer('parallelism', 0) ?? 1,
    ...present({
      Delay: section.duration('delay'),
      FailureAction: isLoop ? 'pause' : action,
      Monitor: section.duration('monitor'),
      MaxFailureRatio: section.ratio('max_failure_ratio'),
      Order: section.choice('order', ORDERS),
    }),
  };
}

const CONDITIONS = ['none', 'on-failure', 'any'] as const;

/**
 * Converts a Compose service's `deploy.restart_policy` or, if that is absent, `restart` to a
 * restart policy. `restart: no` disables restarts, whereas `docker stack deploy` ignores that
 * setting.
 */
export function convertRestart(
  service: Section,
  deploy: Section | undefined,
): RestartPolicy | undefined {
  const policy = deploy?.section('restart_policy');
  const restart = service.text('restart');
  if (policy !== undefined) {
    return present({
      Condition: policy.choice('condition', CONDITIONS),
      Delay: policy.duration('delay'),
      MaxAttempts: policy.integer('max_attempts', 0),
      Window: policy.duration('window'),
    });
  }
  if (restart === undefined || restart === '') return undefined;
  const [, name, attempts] = /^([a-z-]+)(?::(\d+))?$/.exec(restart) ?? [];
  if (name === 'no' && attempts === undefined) return { Condition: 'none' };
  if ((name === 'always' || name === 'unless-stopped') && attempts === undefined) {
    return { Condition: 'any' };
  }
  if (name === 'on-failure') {
    const maximum = Number(attempts ?? 0);
    return { Condition: 'on-failure', ...(maximum > 0 ? { MaxAttempts: maximum } : {}) };
  }
  service.fail('restart', 'expected no, always, unless-stopped, on-failure or on-failure:3');
  return undefined;
}

/** Pattern of a placement constraint: `key==value` or `key!=value`. */
const CONSTRAINT = /^\s*[\w.-]+\s*(==|!=)\s*\S/;
/** Pattern of the spread descriptors that a scheduler uses (swarmkit `scheduler/nodeset.go`). */
const SPREAD = /^(?:node|engine)\.labels\../i;

/** Converts `deploy.placement` to constraints, preferences and a per-node replica limit. */
export function convertPlacement(deploy: Section | undefined): Placement | undefined {
  const placement = deploy?.section('placement');
  if (placement === undefined) return undefined;
  const constraints = placement.texts('constraints');
  const wrong = constraints.find((text) => !CONSTRAINT.test(text));
  if (wrong !== undefined) {
    const message = `${JSON.stringify(wrong)} is not a constraint: expected key==value or key!=value`;
    placement.fail('constraints', message);
  }
  return presentOrNone({
    Constraints: constraints,
    Preferences: placement.sections('preferences').flatMap((preference) => {
      const spread = preference.text('spread');
      if (spread !== undefined && !SPREAD.test(spread)) {
        preference.ignore(
          'spread',
          'expected node.labels.NAME or engine.labels.NAME; tasks spread over nodes by default',
        );
      }
      return spread === undefined ? [] : [{ Spread: { SpreadDescriptor: spread } }];
    }),
    MaxReplicas: placement.integer('max_replicas_per_node', 0),
  });
}

/**
 * Converts a Compose service's `deploy.resources` to limits and reservations. The service's `cpus`,
 * `mem_limit`, `mem_reservation` and `pids_limit` fill in missing values.
 */
export function convertResources(
  service: Section,
  deploy: Section | undefined,
): ResourceRequirements | undefined {
  const resources = deploy?.section('resources');
  const limits = resources?.section('limits');
  const reservations = resources?.section('reservations');
  const pids = service.integer('pids_limit', -1);
  return presentOrNone({
    Limits: presentOrNone({
      NanoCPUs: same(service, 'cpus', service.cpus('cpus'), limits?.cpus('cpus')),
      MemoryBytes: same(service, 'mem_limit', service.size('mem_limit'), limits?.size('memory')),
      Pids: same(
        service,
        'pids_limit',
        pids === undefined ? undefined : Math.max(0, pids),
        limits?.integer('pids', 0),
      ),
    }),
    Reservations: presentOrNone({
      NanoCPUs: reservations?.cpus('cpus'),
      MemoryBytes: same(
        service,
        'mem_reservation',
        service.size('mem_reservation'),
        reservations?.size('memory'),
      ),
      GenericResources: reservations === undefined ? [] : convertGeneric(reservations),
    }),
  }) as ResourceRequirements | undefined;
}

/**
 * Returns a resource setting given in `deploy.resources` or in a service field such as `mem_limit`.
 * Reports an error if the two values differ.
 */
function same(
  service: Section,
  key: string,
  own: number | undefined,
  deployed: number | undefined,
): number | undefined {
  if (own !== undefined && deployed !== undefined && own !== deployed) {
    service.fail(key, 'differs from the value in deploy.resources: expected only one of them');
  }
  return deployed ?? own;
}

/**
 * Converts a Compose service's `generic_resources` and `devices` reservations to generic resources.
 * A device becomes a discrete resource named after its capability, such as `gpu`.
 */
function convertGeneric(reservations: Section): GenericResourceSpec[] {
  const discrete = reservations.sections('generic_resources').flatMap((item) => {
    const spec = item.section('discrete_resource_spec');
    const kind = spec?.text('kind');
    const value = spec?.integer('value', 0);
    if (kind === undefined || value === undefined) {
      item.fail('discrete_resource_spec', 'expected a kind and a value');
      return [];
    }
    return [{ DiscreteResourceSpec: { Kind: kind, Value: value } }];
  });
  return [...discrete, ...reservations.sections('devices').flatMap(convertDevices)];
}

/**
 * Converts a Compose device reservation to a generic resource. A reservation with `count: all` or
 * several capabilities is unsupported and is ignored with warnings.
 */
function convertDevices(device: Section): GenericResourceSpec[] {
  const [kind, ...more] = texts(device, 'capabilities');
  const ids = texts(device, 'device_ids');
  const count = textOf(device.node.entries.get('count')) ?? String(ids.length);
  if (kind === undefined || more.length > 0 || !/^[1-9]\d*$/.test(count)) return [];
  device.skip('capabilities');
  device.skip('count');
  return [{ DiscreteResourceSpec: { Kind: kind, Value: Number(count) } }];
}

/** Reads a list of strings but leaves it marked as unread, so that it still gets a warning. */
function texts(section: Section, key: string): string[] {
  const value = section.node.entries.get(key);
  return value?.kind === 'list' ? value.items.flatMap((item) => textOf(item) ?? []) : [];
}
