import type {
  AssignmentChange,
  AssignmentSet,
  ServiceAssignment,
  TaskAssignment,
} from '../../protocol/session-protocol.ts';

/** Applies an incremental update. The result shares its unchanged lists with `known`. */
export function applyChange(known: AssignmentSet, change: AssignmentChange): AssignmentSet {
  const tasks = merge(known.tasks, change.tasks, change.removedTasks);
  const services = merge(known.services, change.services, change.removedServices);
  const used = usedContents(tasks, services);
  const { contents: before = [], ...rest } = known;
  const contents = merge(before, change.contents ?? [], []).filter(({ id }) => used.has(id));
  return {
    ...rest,
    networks: merge(known.networks, change.networks, change.removedNetworks),
    services,
    tasks,
    nodes: merge(known.nodes ?? [], change.nodes, change.removedNodes),
    managers: change.managers,
    certificate: change.certificate,
    gossipSeeds: change.gossipSeeds,
    ...(change.rulesRevision === undefined ? {} : { rulesRevision: change.rulesRevision }),
    ...(change.encryption === undefined ? {} : { encryption: change.encryption }),
    ...(contents.length === 0 ? {} : { contents }),
    ...(change.gossip === undefined ? {} : { gossip: change.gossip }),
    ...(change.gossipKeys === undefined ? {} : { gossipKeys: change.gossipKeys }),
    ...(change.recovery === undefined ? {} : { recovery: change.recovery }),
    ...(change.addresses === undefined ? {} : { addresses: change.addresses }),
    ...(change.disk === undefined ? {} : { disk: change.disk }),
    ...(change.liveness === undefined ? {} : { liveness: change.liveness }),
    ...(change.bannedNodeIds && { bannedNodeIds: change.bannedNodeIds }),
  };
}

/**
 * Lists the secrets, configs and credentials of tasks that may still start, and the certificates if
 * such a task is the HTTP proxy's. Other contents must go.
 */
export function usedContents(
  tasks: readonly TaskAssignment[],
  services: readonly ServiceAssignment[] = [],
): ReadonlySet<string> {
  const wanted = tasks.filter(({ desiredState }) => desiredState === 'running');
  const proxy = services.find(({ httpProxy }) => httpProxy !== undefined);
  const hasProxy = wanted.some(({ serviceId }) => serviceId === proxy?.id);
  const routes = hasProxy ? services.flatMap(({ http }) => http?.routes ?? []) : [];
  return new Set([
    ...routes.flatMap(({ certificateId }) => certificateId ?? []),
    ...wanted.flatMap(({ files = [], container }) => [
      ...files.map(({ contentId }) => contentId),
      ...(container?.registryAuthId === undefined ? [] : [container.registryAuthId]),
    ]),
  ]);
}

function merge<Item extends { readonly id: string }>(
  known: readonly Item[],
  changed: readonly Item[],
  removed: readonly string[],
): readonly Item[] {
  if (changed.length === 0 && removed.length === 0) return known;
  const items = new Map(known.map((item) => [item.id, item]));
  for (const id of removed) items.delete(id);
  for (const item of changed) items.set(item.id, item);
  return [...items.values()];
}
