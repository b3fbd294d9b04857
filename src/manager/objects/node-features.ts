// Clusters upgrade node by node, and an older weft ignores the settings that it does not know. The
// manager therefore refuses a change while a node would ignore that change.

import { multicastOf } from '../../core/options/network-options.ts';
import { hasPolicies, REBALANCE_LABEL } from '../../core/options/service-policies.ts';
import { preconditionFailed } from '../../protocol/http/manager-error.ts';
import type { NodeDescription, NodeFeature } from '../../protocol/session-protocol.ts';
import { isTemplate } from '../spec/content-spec.ts';
import { hasFullTemplates } from '../spec/templates.ts';
import type { StateView } from '../state/cluster-state.ts';
import { CLUSTER_KEY } from '../state/record-keys.ts';
import type { NodeRecord } from '../state/records.ts';
import { findAccessLimit } from './access-limits.ts';
import { floatingAddressesOf, floatingRanges } from './floating-index.ts';
import { hasHostConfig } from './granted-options.ts';
import { managersOf } from './managers.ts';

/** Names of the features in error messages. */
const NAMES: Readonly<Record<NodeFeature, string>> = {
  'address-interfaces': 'floating addresses on a named interface',
  'floating-addresses': 'floating addresses',
  balancing: 'load-balancing policies, canary updates and autoscaling',
  'host-options': 'host options and the networks host and bridge',
  'ingress-replacement': 'the replacement of the ingress network',
  multicast: 'multicast',
  'rule-confirmation': 'the confirmation of traffic rules',
  'swarm-migration': 'the migration from Docker Swarm',
  templates: 'template functions and drivers',
  'traffic-rules': 'traffic rules and restricted ports',
};

/** Checks whether a node's version of weft has a feature. */
export function hasFeature({ features }: NodeDescription, feature: NodeFeature): boolean {
  return features?.includes(feature) === true;
}

/**
 * Checks that all `nodes` have a feature. Ignores the nodes that have left the cluster.
 *
 * @param action - Refused action for the error message, such as `use this template`.
 * @throws {ManagerError} PRECONDITION if a node lacks the feature
 */
export function requireFeature(
  nodes: Iterable<Pick<NodeRecord, 'description' | 'hasLeft'>>,
  feature: NodeFeature,
  action: string,
): void {
  for (const { description, hasLeft } of nodes) {
    if (hasLeft === true || hasFeature(description, feature)) continue;
    throw preconditionFailed(
      `Cannot ${action}: node ${description.hostname} runs an older weft, expected an upgrade of that node for ${NAMES[feature]}`,
    );
  }
}

/**
 * Checks that every manager has a feature, because every manager can become the leader.
 *
 * @throws {ManagerError} PRECONDITION if a manager lacks the feature
 */
export function requireManagerFeature(view: StateView, feature: NodeFeature, action: string): void {
  const managers = managersOf(view);
  // A single manager runs this code, even if its node has not reported since the upgrade.
  if (managers.length > 1) requireFeature(managers, feature, action);
}

/**
 * Checks that a node could lead the cluster with its current services, secrets and configs.
 *
 * @throws {ManagerError} PRECONDITION if the node lacks a feature that one of these objects uses
 */
export function requireAbleToLead(view: StateView, description: NodeDescription): void {
  const check = (feature: NodeFeature, user: string): void =>
    requireFeature([{ description }], feature, `add a manager to a cluster with ${user}`);
  for (const { spec, hasHostOptions = false } of view.all('services')) {
    const user = `service ${spec.Name}`;
    if (hasPolicies(spec.Labels)) check('balancing', user);
    if (hasFullTemplates(spec.TaskTemplate.ContainerSpec)) check('templates', user);
    if (hasHostConfig({ spec: spec.TaskTemplate, hasHostOptions })) check('host-options', user);
  }
  if (view.get(CLUSTER_KEY)?.labels?.[REBALANCE_LABEL] === 'on') check('balancing', 'rebalancing');
  const [floating] = floatingRanges(view);
  if (floating !== undefined) check('floating-addresses', floating.holder);
  for (const { device } of [...floatingAddressesOf(view), ...view.all('address-pools')]) {
    if (device !== undefined) check('address-interfaces', `floating addresses on ${device}`);
  }
  for (const { name, spec } of view.all('networks')) {
    if (multicastOf(spec.Options) !== undefined) check('multicast', `network ${name}`);
  }
  const limit = findAccessLimit(view);
  if (limit !== undefined) check('traffic-rules', limit);
  for (const { spec } of [...view.all('secrets'), ...view.all('configs')]) {
    if (isTemplate(spec)) check('templates', `template ${spec.Name}`);
  }
}

/**
 * Checks that a new node would enforce the cluster's traffic rules and port restrictions.
 *
 * @throws {ManagerError} PRECONDITION if the cluster has any, and the node is too old
 */
export function requireAbleToEnforce(view: StateView, description: NodeDescription): void {
  const limit = findAccessLimit(view);
  if (limit === undefined) return;
  requireFeature(
    [{ description }],
    'traffic-rules',
    `join a cluster that limits the access to ${limit}`,
  );
}
