import type { Random } from '../../core/capabilities.ts';
import { IpamError } from '../../ipam/ipam-error.ts';
import type { AddressPair } from '../../ipam/pool.ts';
import { findPredefined } from '../../protocol/docker/engine-networks.ts';
import { NAMESPACE_LABEL } from '../../protocol/docker/namespace.ts';
import {
  isIngressPort,
  isJob,
  type PortConfig,
  type PortName,
  type ServiceSpec,
} from '../../protocol/docker/service-spec.ts';
import { invalid, ManagerError, preconditionFailed } from '../../protocol/http/manager-error.ts';
import { traitsOf } from '../../protocol/network-traits.ts';
import { gatedOptions, OPTIONS } from '../../protocol/options/option-tables.ts';
import { overlaysOf } from '../spec/predefined-networks.ts';
import {
  checkServiceSpec,
  checkServiceUpdate,
  needsNewTasks,
  usesIngress,
} from '../spec/service-rules.ts';
import { storedSpec } from '../spec/stored-spec.ts';
import { hasFullTemplates } from '../spec/templates.ts';
import { refuseUnknownNames } from '../spec/unknown-names.ts';
import { allTasksOfService } from '../state/cluster-state.ts';
import { newId } from '../state/ids.ts';
import { findNetwork } from '../state/lookup.ts';
import type { PartRules, ServiceChange, ServiceGrant } from '../state/part-rules.ts';
import { nameKey, recordKey } from '../state/record-keys.ts';
import type { NetworkAddress, ServiceRecord, UpdateRecord } from '../state/records.ts';
import { Draft } from '../state/state-writer.ts';
import { claimAddress, releaseAddresses } from './addresses.ts';
import { applyCanary, canaryTasksOf, hasCanary, stopCanaries } from './canary-updates.ts';
import { checkDiscoveredUpdate, staysDiscovered } from './discovered-rules.ts';
import { checkContents } from './file-references.ts';
import { admitHostOptions } from './host-config-rules.ts';
import { ingressNetworkOf } from './ingress-network.ts';
import { requireFeature, requireManagerFeature } from './node-features.ts';
import { claimPorts, releasePorts, resolvePorts } from './port-allocation.ts';
import { chooseRegistryAuth, type RegistryAuthChange, withRegistryAuth } from './registry-auths.ts';
import { withScaledReplicas } from './scaled-replicas.ts';
import {
  admitAccess,
  refuseLostRestrictions,
  restrictTaskPorts,
  withClosedAllowList,
} from './service-access.ts';
import { randomServiceName } from './service-names.ts';
import { retireTask } from './task-lifecycle.ts';
import { abandonVolumes } from './task-volumes.ts';

const KEPT: RegistryAuthChange = { kind: 'kept', from: 'current' };

export interface ServiceContext {
  readonly random: Random;
  /** Current time, in milliseconds since the Unix epoch. */
  readonly nowMs: number;
  /** Ports on this node that something other than a service uses. */
  readonly heldPorts: ReadonlySet<PortName>;
  readonly rules: readonly PartRules[];
  /** If absent, the service keeps its credentials. A rollback ignores this field. */
  readonly registryAuth?: RegistryAuthChange;
}

/** Fields of a service record that are derived from its spec. */
type DerivedFields = Pick<
  ServiceRecord,
  'spec' | 'ports' | 'vips' | 'networkIds' | 'hasHostOptions'
> &
  ServiceGrant['fields'];

/**
 * Creates a service with its VIPs and published ports. The reconciler creates the tasks later.
 *
 * @throws {ManagerError} NAME_CONFLICT if the name is taken, NOT_FOUND if a network is missing,
 *   INVALID if the spec is invalid
 */
export function createService(
  draft: Draft,
  requested: ServiceSpec,
  context: ServiceContext,
): ServiceRecord {
  refuseUnknownNames(requested);
  checkServiceSpec(requested);
  return addService(draft, withClosedAllowList(requested), context);
}

/** Creates a service whose backends are labeled containers. Writes nothing on failure. */
export function createDiscoveredService(
  draft: Draft,
  spec: ServiceSpec,
  context: ServiceContext,
): ServiceRecord {
  return addService(draft, spec, context, { labelled: {} });
}

function addService(
  draft: Draft,
  requested: ServiceSpec,
  context: ServiceContext,
  mark: Pick<ServiceRecord, 'labelled'> = {},
): ServiceRecord {
  const { nowMs } = context;
  const name = requested.Name || randomServiceName(draft, context.random);
  if (draft.get(nameKey('services', name)) !== undefined) {
    throw new ManagerError(
      { code: 'NAME_CONFLICT', kind: 'service', name },
      `name conflicts with an existing object: service ${name} already exists`,
    );
  }
  const id = newId(context.random);
  const auth = chooseRegistryAuth(undefined, context.registryAuth ?? KEPT, context.random);
  const spec = withNetworkIds(draft, storedSpec(requested, name));
  const change = { ...context, id, isDiscovered: mark.labelled !== undefined, isRequested: true };
  const created: ServiceRecord = {
    id,
    createdAtMs: nowMs,
    updatedAtMs: nowMs,
    taskVersion: 1,
    ...admitAccess(draft, spec),
    ...admitSpec(draft, spec, undefined, change),
    ...(isJob(requested) ? { job: { iteration: 0, startedAtMs: nowMs } } : {}),
    ...mark,
  };
  const record = withRegistryAuth(draft, created, auth);
  claimPorts(draft, record, undefined);
  draft.put(nameKey('services', name), id);
  draft.save('services', record);
  return record;
}

/**
 * Replaces a service's spec and ends any rolling update in progress. Tasks are replaced only if their
 * definition changed, not for a new replica count. A job starts a new execution.
 *
 * @param service - Current record in `draft`.
 * @throws {ManagerError} INVALID if the spec is invalid, NOT_FOUND if a network is missing,
 *   NOT_SUPPORTED if the name or mode changes
 */
export function updateService(
  draft: Draft,
  service: ServiceRecord,
  requested: ServiceSpec,
  context: ServiceContext,
): ServiceRecord {
  refuseUnknownNames(requested, service.spec);
  const isDiscovered = staysDiscovered(service, requested);
  if (!isDiscovered) checkServiceSpec(requested);
  checkServiceUpdate(service, requested);
  const { previous, update: _, labelled, ...kept } = withoutGrants(service);
  const { registryAuth: authChange = KEPT, random } = context;
  const registryAuth = chooseRegistryAuth(service, authChange, random);
  const closed = withClosedAllowList(requested, service.spec);
  const spec = withNetworkIds(draft, storedSpec(closed, service.spec.Name ?? ''));
  if (isDiscovered) checkDiscoveredUpdate(draft, service, spec);
  refuseLostRestrictions(service, spec);
  const access = admitAccess(draft, spec, service);
  const mark = isDiscovered && labelled !== undefined ? { labelled } : {};
  const change = { ...context, id: service.id, isDiscovered, isRequested: true };
  const changed = { ...kept, ...mark, ...access, ...admitSpec(draft, spec, service, change) };
  const lastTaskVersion = service.lastTaskVersion ?? service.taskVersion;
  const isAsNow = !needsNewTasks(service, changed);
  // A return to the previous definition reuses its version, so that its tasks keep running.
  const isAsBefore = !isAsNow && previous !== undefined && !needsNewTasks(previous, changed);
  const newVersion = isAsBefore ? previous.taskVersion : lastTaskVersion + 1;
  const taskVersion = isAsNow ? service.taskVersion : newVersion;
  const record: ServiceRecord = {
    ...changed,
    taskVersion,
    lastTaskVersion: Math.max(lastTaskVersion, taskVersion),
    previous: rollbackTargetOf(service),
  };
  const staged = applyCanary(draft, service, record, context.nowMs);
  return saveChange(draft, service, context, withRegistryAuth(draft, staged, registryAuth));
}

interface RollbackCause extends Pick<UpdateRecord, 'message' | 'verdict' | 'failedTaskId'> {
  readonly kind: 'manual' | 'automatic';
}

/**
 * Rolls a service back to its previous spec (swarmkit `controlapi/service.go`). A manual rollback
 * keeps the replaced spec as the new previous spec. An automatic rollback discards the replaced
 * spec, so it cannot repeat.
 *
 * @param service - Current record in `draft`. The draft is unchanged if this function throws.
 * @throws {ManagerError} PRECONDITION without a previous spec, INVALID or NOT_FOUND if that spec
 *   needs something that is no longer available
 */
export function revertService(
  draft: Draft,
  service: ServiceRecord,
  context: ServiceContext,
  { kind, ...cause }: RollbackCause,
): ServiceRecord {
  const { previous, update, hasAccessLabels: _, ...kept } = withoutGrants(service);
  if (previous === undefined) {
    throw preconditionFailed(`service ${service.id} does not have a previous spec`);
  }
  const { nowMs } = context;
  const change = { ...context, ...unrequested(service), restored: previous };
  const derived = admitSpec(draft, withNetworkIds(draft, previous.spec), service, change);
  if (hasCanary(service)) stopCanaries(draft, canaryTasksOf(draft, service), nowMs);
  const isManual = kind === 'manual';
  const rollback: UpdateRecord = {
    state: 'rollback_started',
    ...cause,
    startedAtMs: isManual || update === undefined ? nowMs : update.startedAtMs,
    roundAtMs: nowMs,
    failures: 0,
  };
  const record: ServiceRecord = {
    ...kept,
    ...derived,
    ...(previous.hasAccessLabels === true ? { hasAccessLabels: true } : {}),
    taskVersion: previous.taskVersion,
    lastTaskVersion: Math.max(kept.lastTaskVersion ?? 0, service.taskVersion),
    ...(isManual ? { previous: rollbackTargetOf(service) } : {}),
    ...(service.job === undefined ? { update: rollback } : {}),
  };
  const auth = chooseRegistryAuth(service, { kind: 'kept', from: 'previous' }, context.random);
  return saveChange(draft, service, context, withRegistryAuth(draft, record, auth));
}

/** Returns the parts of a service that a later rollback restores. */
function rollbackTargetOf(service: ServiceRecord): NonNullable<ServiceRecord['previous']> {
  const { spec, taskVersion, registryAuthId, hasAccessLabels, routes } = service;
  return {
    spec,
    taskVersion,
    ...(routes && { routes }),
    ...(registryAuthId === undefined ? {} : { registryAuthId }),
    ...(hasAccessLabels === true ? { hasAccessLabels } : {}),
  };
}

function saveChange(
  draft: Draft,
  before: ServiceRecord,
  { nowMs }: ServiceContext,
  changed: ServiceRecord,
): ServiceRecord {
  const { job } = before;
  const record: ServiceRecord = {
    ...changed,
    updatedAtMs: nowMs,
    round: (before.round ?? 0) + 1,
    ...(job === undefined ? {} : { job: { iteration: job.iteration + 1, startedAtMs: nowMs } }),
  };
  claimPorts(draft, record, before);
  restrictTaskPorts(draft, record, before);
  draft.save('services', record);
  return record;
}

/**
 * Changes the networks, ports and rules of a discovered service, or throws and writes nothing.
 * `service` is the record in `draft`, except that `labelled` may differ.
 */
export function reshapeService(
  draft: Draft,
  service: ServiceRecord,
  spec: ServiceSpec,
  context: ServiceContext,
): void {
  const access = admitAccess(draft, spec, service);
  const change = { ...context, ...unrequested(service) };
  const derived = admitSpec(draft, withNetworkIds(draft, spec), service, change);
  const record = { ...withoutGrants(service), ...access, ...derived, updatedAtMs: context.nowMs };
  claimPorts(draft, record, service);
  draft.save('services', record);
}

/** Releases a service's name, ports and VIPs at once, and marks its tasks for removal. */
export function deleteService(draft: Draft, service: ServiceRecord, nowMs: number): void {
  for (const task of allTasksOfService(draft, service.id)) retireTask(draft, task, 'remove', nowMs);
  for (const vip of service.vips) releaseAddresses(draft, vip.networkId, service.id);
  releasePorts(draft, service);
  draft.delete(nameKey('services', service.spec.Name ?? ''));
  draft.drop('services', service.id);
  abandonVolumes(draft, service);
}

function withoutGrants({ addresses: _, routes: _routes, ...rest }: ServiceRecord): ServiceRecord {
  return rest;
}

function unrequested({ id, labelled }: ServiceRecord): Omit<ServiceChange, keyof ServiceContext> {
  return { id, isDiscovered: labelled !== undefined, isRequested: false };
}

/**
 * Checks a spec, and allocates its ports, its VIPs and what the parts grant. Writes nothing to
 * `outer` after a refusal, because a reconciliation pass goes on.
 *
 * @param given - Spec that names its networks by their IDs.
 */
function admitSpec(
  outer: Draft,
  given: ServiceSpec,
  before: ServiceRecord | undefined,
  change: ServiceChange & ServiceContext,
): DerivedFields {
  const draft = new Draft(outer);
  const spec = withScaledReplicas(given, before?.spec);
  checkContents(draft, spec);
  const hostOptions = admitHostOptions(draft, spec, before ?? {});
  checkGates(draft, spec, before?.spec);
  const grants = change.rules.flatMap((part) => part.admit?.(draft, spec, before, change) ?? []);
  const fields: ServiceGrant['fields'] = {};
  for (const grant of grants) Object.assign(fields, grant.fields);
  const ports = resolvePorts(draft, { spec, previous: before, avoid: change.heldPorts, ...fields });
  const networkIds = usesIngress({ spec, ...fields })
    ? [ingressNetworkOf(draft).id]
    : [...grants.flatMap((one) => one.taskNetworkId ?? []), ...ownNetworkIds(draft, spec)];
  const service = { spec, ports, networkIds, ...hostOptions, ...fields };
  for (const part of change.rules) part.verify?.(draft, service);
  const others = grants.flatMap((one) => one.vipNetworkId ?? []);
  const vips = claimVips(draft, change.id, { spec, ports, others, previous: before?.vips ?? [] });
  outer.absorb(draft);
  return { ...service, vips };
}

/** @throws {ManagerError} PRECONDITION if a node is too old for a template, or for a new option */
function checkGates(draft: Draft, spec: ServiceSpec, before: ServiceSpec | undefined): void {
  if (hasFullTemplates(spec.TaskTemplate.ContainerSpec)) {
    requireManagerFeature(draft, 'templates', 'use this template');
  }
  const known = gatedOptions(OPTIONS.service, before?.Labels);
  for (const row of gatedOptions(OPTIONS.service, spec.Labels)) {
    if (row.gate.checkedBy !== 'first-use' || known.includes(row)) continue;
    requireFeature(draft.all('nodes'), row.gate.feature, `use the label ${row.label}`);
  }
}

/** Replaces network names by IDs, because another network may take a name later. */
function withNetworkIds(draft: Draft, spec: ServiceSpec): ServiceSpec {
  const networks = spec.TaskTemplate.Networks;
  if (networks === undefined) return spec;
  const Networks = networks.map((attachment) => {
    const predefined = findPredefined(attachment.Target);
    if (predefined !== undefined) return { ...attachment, Target: predefined.id };
    const network = findNetwork(draft, attachment.Target);
    const { reserved } = traitsOf(network);
    if (reserved) throw invalid(reserved.serviceRefusal(network.name), 'TaskTemplate.Networks');
    // Read by store key, so that a concurrent deletion makes this transaction fail.
    draft.get(recordKey('networks', network.id));
    return { ...attachment, Target: network.id };
  });
  const targets = new Set(Networks.map((attachment) => attachment.Target));
  if (targets.size < Networks.length) {
    throw invalid(
      'Invalid TaskTemplate.Networks: a network is given twice',
      'TaskTemplate.Networks',
    );
  }
  return { ...spec, TaskTemplate: { ...spec.TaskTemplate, Networks } };
}

/**
 * Returns a service's own networks. With one of them, published ports and HTTP routes need no further
 * interface, because the routing mesh forwards to the tasks' first network.
 *
 * Networks of the service's stack come first, and tasks resolve names in this order. Thus `db`
 * resolves within the task's own stack, even if another stack on a shared network has a `db`.
 */
function ownNetworkIds(draft: Draft, spec: ServiceSpec): readonly string[] {
  const ids = overlaysOf(spec);
  const stack = spec.Labels?.[NAMESPACE_LABEL];
  if (stack === undefined) return ids;
  const isForeign = (id: string): boolean =>
    draft.find('networks', id)?.spec.Labels?.[NAMESPACE_LABEL] !== stack;
  return ids.toSorted((a, b) => Number(isForeign(a)) - Number(isForeign(b)));
}

/** Gives the service exactly one VIP on each network that needs one. */
function claimVips(
  draft: Draft,
  serviceId: string,
  request: {
    readonly spec: ServiceSpec;
    readonly ports: readonly PortConfig[];
    /** Further networks, to which the tasks need not attach. */
    readonly others: readonly string[];
    readonly previous: readonly NetworkAddress[];
  },
): NetworkAddress[] {
  const { spec, ports, others, previous } = request;
  const own = overlaysOf(spec);
  const ingress = ports.some(isIngressPort) ? [ingressNetworkOf(draft).id] : [];
  const wanted = spec.EndpointSpec?.Mode === 'dnsrr' ? [] : [...own, ...others, ...ingress];
  const vips = wanted.map(
    (networkId) =>
      previous.find((vip) => vip.networkId === networkId) ?? {
        networkId,
        ...claimVip(draft, serviceId, networkId),
      },
  );
  for (const vip of previous) {
    if (!wanted.includes(vip.networkId)) releaseAddresses(draft, vip.networkId, serviceId);
  }
  return vips;
}

function claimVip(draft: Draft, serviceId: string, networkId: string): AddressPair {
  try {
    return claimAddress(draft, networkId, { holder: serviceId, kind: 'vip' });
  } catch (error) {
    if (!(error instanceof IpamError)) throw error;
    throw invalid(error.message, undefined, error);
  }
}
