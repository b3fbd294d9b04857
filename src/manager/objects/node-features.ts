// Clusters upgrade node by node, and an older weft ignores the settings that it does not know. The
// manager therefore refuses a change while a node would ignore that change.

import type { Labels } from '../../protocol/docker/docker-api.ts';
import { preconditionFailed } from '../../protocol/http/manager-error.ts';
import { CLUSTER_OPTIONS } from '../../protocol/options/cluster-labels.ts';
import { encryptsEveryNetwork } from '../../protocol/options/encryption-mode.ts';
import { gatedOptions, OPTIONS, type OptionHolder } from '../../protocol/options/option-tables.ts';
import { FEATURE_NAMES, type NodeFeature } from '../../protocol/options/version-gates.ts';
import type { NodeDescription } from '../../protocol/session-protocol.ts';
import { isTemplate } from '../spec/content-spec.ts';
import { hasFullTemplates } from '../spec/templates.ts';
import { membersOf } from '../state/cluster.ts';
import type { StateView } from '../state/cluster-state.ts';
import { httpNetworkOf } from '../state/lookup.ts';
import { CLUSTER_KEY } from '../state/record-keys.ts';
import type { NodeRecord } from '../state/records.ts';
import { findAccessLimit } from './access-limits.ts';
import { floatingAddressesOf, floatingRanges } from './floating-index.ts';
import { hasHostConfig } from './granted-options.ts';
import { managersOf } from './managers.ts';

/**
 * Features whose labels say nothing about their use. Only a record or its mark puts them into
 * effect, because an older version may have stored the same labels as plain ones.
 */
const RECORDED: readonly NodeFeature[] = [
  'floating-addresses',
  'host-options',
  'http-routes',
  'traffic-rules',
];

export function hasFeature({ features }: NodeDescription, feature: NodeFeature): boolean {
  return features?.includes(feature) === true;
}

/** Refuses `action` with PRECONDITION if a node lacks the feature, unless it has left. */
export function requireFeature(
  nodes: Iterable<Pick<NodeRecord, 'description' | 'hasLeft'>>,
  feature: NodeFeature,
  action: string,
): void {
  for (const { description, hasLeft } of nodes) {
    if (hasLeft === true || hasFeature(description, feature)) continue;
    throw preconditionFailed(
      `Cannot ${action}: node ${description.hostname} runs an older weft, expected an upgrade of that node for ${FEATURE_NAMES[feature]}`,
    );
  }
}

/** Requires a feature of every manager, because each can become the leader. */
export function requireManagerFeature(view: StateView, feature: NodeFeature, action: string): void {
  const managers = managersOf(view);
  // A single manager runs this code, even if its node has not reported since the upgrade.
  if (managers.length > 1) requireFeature(managers, feature, action);
}

/** @throws {ManagerError} PRECONDITION if the node lacks a feature that an object uses */
export function requireAbleToLead(view: StateView, description: NodeDescription): void {
  const check = (feature: NodeFeature, user: string): void =>
    requireFeature([{ description }], feature, `add a manager to a cluster with ${user}`);
  const checkOptions = (holder: OptionHolder, labels: Labels | undefined, user: string): void => {
    for (const { gate } of gatedOptions(OPTIONS[holder], labels)) {
      // A migration checks the nodes only when it starts.
      if (RECORDED.includes(gate.feature) || gate.feature === 'swarm-migration') continue;
      check(gate.feature, user);
    }
  };
  for (const { spec, hasHostOptions = false } of view.all('services')) {
    const user = `service ${spec.Name}`;
    checkOptions('service', spec.Labels, user);
    checkOptions('container', spec.TaskTemplate.ContainerSpec.Labels, user);
    if (hasFullTemplates(spec.TaskTemplate.ContainerSpec)) check('templates', user);
    if (hasHostConfig({ spec: spec.TaskTemplate, hasHostOptions })) check('host-options', user);
  }
  for (const { label, noun, gate } of gatedOptions(
    CLUSTER_OPTIONS,
    view.get(CLUSTER_KEY)?.labels,
  )) {
    check(gate.feature, noun ?? label);
  }
  for (const { description: node } of membersOf(view)) {
    if (node.localAddress !== undefined)
      check('local-addresses', `node ${node.hostname} behind NAT`);
  }
  if (httpNetworkOf(view) !== undefined) check('http-routes', 'HTTP routes');
  const [floating] = floatingRanges(view);
  if (floating !== undefined) check('floating-addresses', floating.holder);
  for (const { device } of [...floatingAddressesOf(view), ...view.all('address-pools')]) {
    if (device !== undefined) check('address-interfaces', `floating addresses on ${device}`);
  }
  for (const { name, spec } of view.all('networks')) {
    checkOptions('network', spec.Options, `network ${name}`);
  }
  if ([...view.all('tasks')].some(({ isOneOff }) => isOneOff)) check('one-off-tasks', 'a run');
  const limit = findAccessLimit(view);
  if (limit !== undefined) check('traffic-rules', limit);
  for (const { spec } of [...view.all('secrets'), ...view.all('configs')]) {
    if (isTemplate(spec)) check('templates', `template ${spec.Name}`);
  }
}

/** @throws {ManagerError} PRECONDITION if the node is too old to protect what the cluster protects */
export function requireAbleToEnforce(view: StateView, description: NodeDescription): void {
  requireEncryptingNode(view, description, 'join');
  if (httpNetworkOf(view) !== undefined)
    requireFeature([{ description }], 'http-routes', 'join a cluster with HTTP routes');
  const limit = findAccessLimit(view);
  if (limit === undefined) return;
  requireFeature(
    [{ description }],
    'traffic-rules',
    `join a cluster that limits the access to ${limit}`,
  );
}

/** @throws {ManagerError} PRECONDITION if the node would ignore the cluster's mode of encryption */
export function requireEncryptingNode(
  view: StateView,
  description: NodeDescription,
  action: 'join' | 'return to',
): void {
  if (!encryptsEveryNetwork(view.get(CLUSTER_KEY))) return;
  requireFeature([{ description }], 'encryption-modes', `${action} an encrypted cluster`);
}
