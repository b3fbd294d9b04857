// Clusters upgrade node by node, and an older weft ignores the settings that it does not know. The
// manager therefore refuses a change while a node would ignore that change.

import type { Labels } from '../../protocol/docker/docker-api.ts';
import { preconditionFailed } from '../../protocol/http/manager-error.ts';
import { CLUSTER_OPTIONS } from '../../protocol/options/cluster-labels.ts';
import { encryptsEveryNetwork } from '../../protocol/options/encryption-mode.ts';
import { gatedOptions, OPTIONS, type OptionHolder } from '../../protocol/options/option-tables.ts';
import {
  FEATURE_NAMES,
  NODE_FEATURES,
  type NodeFeature,
} from '../../protocol/options/version-gates.ts';
import type { NodeDescription } from '../../protocol/session-protocol.ts';
import { isTemplate } from '../spec/content-spec.ts';
import { hasFullTemplates } from '../spec/templates.ts';
import { membersOf } from '../state/cluster.ts';
import type { StateView } from '../state/cluster-state.ts';
import type { FeatureUse, PartRules } from '../state/part-rules.ts';
import { CLUSTER_KEY } from '../state/record-keys.ts';
import type { NodeRecord } from '../state/records.ts';
import { findAccessLimit } from './access-limits.ts';
import { hasHostConfig } from './granted-options.ts';
import { managersOf } from './managers.ts';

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
export function requireAbleToLead(
  view: StateView,
  description: NodeDescription,
  rules: readonly PartRules[],
): void {
  for (const { feature, user } of featuresInUse(view, rules)) {
    requireFeature([{ description }], feature, `add a manager to a cluster with ${user}`);
  }
}

/** @throws {ManagerError} PRECONDITION if the node is too old to protect what the cluster protects */
export function requireAbleToEnforce(
  view: StateView,
  description: NodeDescription,
  rules: readonly PartRules[],
): void {
  requireEncryptingNode(view, description, 'join');
  if (NODE_FEATURES.every((feature) => hasFeature(description, feature))) return;
  for (const { feature, joinRefusal } of featuresInUse(view, rules)) {
    if (joinRefusal === undefined) continue;
    requireFeature([{ description }], feature, `join a cluster ${joinRefusal}`);
  }
}

function* featuresInUse(view: StateView, rules: readonly PartRules[]): Iterable<FeatureUse> {
  for (const { spec, hasHostOptions = false } of view.all('services')) {
    const user = `service ${spec.Name}`;
    const { TaskTemplate } = spec;
    yield* optionsInUse('service', spec.Labels, user);
    yield* optionsInUse('container', TaskTemplate.ContainerSpec.Labels, user);
    if (hasFullTemplates(TaskTemplate.ContainerSpec)) yield { feature: 'templates', user };
    if (hasHostConfig({ spec: TaskTemplate, hasHostOptions }))
      yield { feature: 'host-options', user };
  }
  const labels = view.get(CLUSTER_KEY)?.labels;
  for (const { label, noun, gate } of gatedOptions(CLUSTER_OPTIONS, labels)) {
    yield { feature: gate.feature, user: noun ?? label };
  }
  for (const { description } of membersOf(view)) {
    if (description.localAddress === undefined) continue;
    yield { feature: 'local-addresses', user: `node ${description.hostname} behind NAT` };
  }
  for (const part of rules) yield* part.inUse?.(view) ?? [];
  for (const { name, spec } of view.all('networks')) {
    yield* optionsInUse('network', spec.Options, `network ${name}`);
  }
  const user = findAccessLimit(view);
  if (user !== undefined) {
    yield { feature: 'traffic-rules', user, joinRefusal: `that limits the access to ${user}` };
  }
  for (const { spec } of [...view.all('secrets'), ...view.all('configs')]) {
    if (isTemplate(spec)) yield { feature: 'templates', user: `template ${spec.Name}` };
  }
}

function optionsInUse(
  holder: OptionHolder,
  labels: Labels | undefined,
  user: string,
): FeatureUse[] {
  return gatedOptions(OPTIONS[holder], labels)
    .filter(({ gate }) => gate.checkedBy === undefined)
    .map(({ gate }) => ({ feature: gate.feature, user }));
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
