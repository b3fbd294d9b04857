import type { NetworkSummary, Task } from '../../protocol/docker/docker-api.ts';
import { findPredefined } from '../../protocol/docker/engine-networks.ts';
import type { TaskSpec } from '../../protocol/docker/service-spec.ts';
import { timestamp } from '../../protocol/http/docker-json.ts';
import { predefinedNetworksOf } from '../spec/predefined-networks.ts';
import { clusterOf } from '../state/cluster.ts';
import type { StateView } from '../state/cluster-state.ts';

/** Labels of the networks `host` and `bridge` in Docker Swarm. */
const Labels = { 'com.docker.swarm.predefined': 'true' };

/**
 * Describes the cluster's network `host` or `bridge`, and no other. Their names refer to the
 * engine's own networks, unless the client asks for the scope `swarm`.
 */
export function predefinedObject(
  view: StateView,
  reference: string,
  scope: string,
): NetworkSummary | undefined {
  const network = findPredefined(reference);
  if (network === undefined || (reference === network.name && scope !== 'swarm')) return undefined;
  return {
    Name: network.name,
    Id: network.id,
    Created: timestamp(clusterOf(view).createdAtMs),
    Scope: 'swarm',
    Driver: network.name,
    EnableIPv4: true,
    EnableIPv6: false,
    IPAM: { Driver: '', Options: null, Config: [] },
    Internal: false,
    Attachable: false,
    Ingress: false,
    ConfigFrom: { Network: '' },
    ConfigOnly: false,
    Options: {},
    Labels,
  };
}

/** Builds a task's attachments to `host` and `bridge`. As in Docker Swarm, they have no addresses. */
export function predefinedAttachments(spec: TaskSpec): NonNullable<Task['NetworksAttachments']> {
  return predefinedNetworksOf(spec).map(({ id, name }) => ({
    Network: { ID: id, Spec: { Name: name, Labels }, DriverState: { Name: name } },
  }));
}
