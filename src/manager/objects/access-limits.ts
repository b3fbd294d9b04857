// Queries for the traffic rules and port restrictions that are in effect.

import { traitsOf } from '../../protocol/network-traits.ts';
import { accessLabelsOf } from '../../protocol/options/access-labels.ts';
import {
  isGuestInterface,
  isInterfaceName,
  restrictionFinder,
  storedRestrictions,
} from '../../protocol/options/port-restrictions.ts';
import {
  denyByDefaultOf,
  type ServiceRules,
  serviceRulesOf,
} from '../../protocol/options/traffic-rules.ts';
import { membersOf } from '../state/cluster.ts';
import type { StateView } from '../state/cluster-state.ts';
import type { NetworkRecord, ServiceRecord, TaskRecord } from '../state/records.ts';

/** Service spec with the mark that puts its access labels into effect. */
export type AccessGrant = Pick<ServiceRecord, 'spec' | 'hasAccessLabels'>;

export function rulesOf({ spec, hasAccessLabels }: AccessGrant): ServiceRules | undefined {
  return hasAccessLabels === true ? serviceRulesOf(spec.Labels) : undefined;
}

/** Returns a function that finds the restriction of a service's port. */
export function restrictionsOf(service: AccessGrant): ReturnType<typeof restrictionFinder> {
  return restrictionFinder(service.hasAccessLabels === true ? service.spec : {});
}

/** Checks whether a service has a traffic rule or a restricted port. */
export function limitsAccess({ spec, hasAccessLabels }: AccessGrant): boolean {
  if (hasAccessLabels !== true) return false;
  return Object.values(accessLabelsOf(spec.Labels)).some((value) => value.trim() !== '');
}

/** Checks whether a network refuses the flows that no rule allows. */
export function deniesByDefault(network: NetworkRecord | undefined): boolean {
  return denyByDefaultOf(network?.spec.Options) === 'enforced';
}

/** Checks whether a task's node must refuse some clients of the task. */
export function isProtected(view: StateView, task: TaskRecord): boolean {
  if (task.hostPorts.some(({ restriction }) => restriction !== undefined)) return true;
  const service = view.find('services', task.serviceId);
  const rules = service && rulesOf(service);
  if (rules?.allowFrom?.trim() || rules?.denyFrom?.trim()) return true;
  return task.networkIds.some((id) => deniesByDefault(view.find('networks', id)));
}

/** Checks whether a task is on a network that its node must isolate. */
export function isIsolated(view: StateView, { networkIds: [first] }: TaskRecord): boolean {
  const network = view.find('networks', first ?? '');
  return network !== undefined && traitsOf(network).isIsolated;
}

/** Names a service or network that limits access, such as `service db`. */
export function findAccessLimit(view: StateView): string | undefined {
  const service = [...view.all('services')].find(limitsAccess);
  if (service !== undefined) return `service ${service.spec.Name}`;
  const network = [...view.all('networks')].find(
    (one) => one.isRemoved !== true && deniesByDefault(one),
  );
  return network && `network ${network.name}`;
}

/** Describes the values of `on` that match no interface, if all nodes report theirs. */
export function unknownInterfaces(
  view: StateView,
  services: Iterable<ServiceRecord> = view.all('services'),
): string[] {
  const reports = membersOf(view).map(({ description }) => description.interfaces);
  if (reports.includes(undefined)) return [];
  const known = new Set(reports.flat());
  return [...services].flatMap(({ spec, hasAccessLabels }) => {
    if (hasAccessLabels !== true) return [];
    const places = new Set([...storedRestrictions(spec).values()].flatMap(({ on }) => on));
    return [...places]
      .filter((name) => isInterfaceName(name) && !isGuestInterface(name) && !known.has(name))
      .map((name) => {
        const hint = name === 'localhost' ? '; for loopback, use on=lo' : '';
        return `on=${name} of service ${spec.Name} admits no client, because no node has that interface${hint}`;
      });
  });
}
