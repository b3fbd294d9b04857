// Stands in for the feature `containers`: the real runtime, with its guards of volumes, on a simulated
// engine. The network driver is left out, so this feature opens the containers' endpoints itself.

import { macOfIpv4, parseCidr, parseIpv4 } from '../../src/core/net/address.ts';
import { parseIpv6 } from '../../src/core/net/ip.ts';
import type { Scope } from '../../src/core/scope.ts';
import { CONTAINERS } from '../../src/features/containers/node/containers-feature.ts';
import { namedTask } from '../../src/node/common/find-named.ts';
import type { Feature } from '../../src/node/feature.ts';
import type { Node } from '../../src/node/node.ts';
import type { TaskAssignment } from '../../src/protocol/session-protocol.ts';
import type { DockerFiles } from '../../src/runtime/docker/docker-files.ts';
import type { DockerImages } from '../../src/runtime/docker/docker-images.ts';
import { DockerRuntime } from '../../src/runtime/docker/docker-runtime.ts';
import { DockerVolumes } from '../../src/runtime/docker/docker-volumes.ts';
import type { ResolverFiles } from '../../src/runtime/docker/resolver-files.ts';
import { TASK_LABEL } from '../../src/runtime/docker/swarm-tasks.ts';
import { VolumeJournal } from '../../src/runtime/docker/volume-journal.ts';
import type { LogBounds } from '../../src/runtime/log-bounds.ts';
import type { HostKernel } from './host-kernel.ts';
import { type Container, isUp, type SimEngine } from './sim-engine.ts';
import { standIn } from './world.ts';

const nothing = async (): Promise<undefined> => {};

/** Tasks of the containers, as the network driver saves them. */
const SAVED = new WeakMap<Container, { readonly task: TaskAssignment; readonly nodeId: string }>();

export function simContainers(
  kernel: HostKernel,
  engine: SimEngine | undefined,
): Feature<undefined> {
  return {
    name: 'simulated containers',
    create(node, scope) {
      node.features.add(CONTAINERS, { api: undefined });
      if (engine === undefined) return { api: undefined };
      const { stateDir, identity } = node.options;
      const { watcher } = node.deps.engine!;
      const onChanged = (): void => node.session.descriptionChanged();
      const journal = new VolumeJournal(
        { scope, disk: node.deps.io.disk, onChanged },
        { path: `${stateDir}/volumes.json`, clusterId: identity.clusterId },
      );
      const docker = scope.own(
        runtimeOf(
          node,
          scope,
          journal,
          engine.client(async (container) => {
            const task = node.known.task(container.request.Labels[TASK_LABEL]!);
            if (task !== undefined) SAVED.set(container, { task, nodeId: identity.nodeId });
            await connect(node, kernel, container);
          }),
        ),
      );
      node.tasks.useDocker(docker, () => docker.isAwayFor(30_000));
      scope.defer(
        watcher.follow({
          connected: async () => onChanged(),
          disconnected: onChanged,
          event: async ({ action, attributes }) => {
            const taskId = attributes[TASK_LABEL]!;
            if (action !== 'die') return;
            for (const { id } of node.known.networks) await node.ports.close(taskId, id);
          },
        }),
      );
      return {
        api: undefined,
        open: () => journal.loadSaved(),
        restore: async () => {
          for (const one of engine.containers.values())
            if (isUp(one)) await connect(node, kernel, one);
        },
        describe: (own) =>
          watcher.isConnected ? { ...own, runtimes: ['process', 'docker'] } : own,
        volumes: () => journal.report,
      };
    },
  };
}

function runtimeOf(
  node: Node,
  scope: Scope,
  journal: VolumeJournal,
  client: ReturnType<SimEngine['client']>,
): DockerRuntime {
  const { watcher } = node.deps.engine!;
  const { clusterId, nodeId } = node.options.identity;
  return new DockerRuntime(
    {
      ...{ clock: scope.clock, log: scope.log, client, watcher },
      networks: { ensure: async (name) => ({ name, nameservers: [] }), release: nothing },
      files: standIn<DockerFiles>({ write: async () => [], remove: nothing, sweep: nothing }),
      resolvers: standIn<ResolverFiles>({ write: async () => [], sweep: nothing }),
      images: standIn<DockerImages>({ fetch: nothing }),
      logs: standIn<LogBounds>({ apply: async (container: object) => container }),
      volumes: new DockerVolumes({ scope, client, watcher, journal, enginePid: () => 0 }),
      mountsOf: ({ mounts = [] }) => mounts,
      procDirectory: () => '/proc',
    },
    { clusterId, nodeId },
  );
}

/** Opens the only endpoint of a container, unless that belongs to an earlier node of this host. */
async function connect(node: Node, kernel: HostKernel, container: Container): Promise<void> {
  const { task, nodeId } = SAVED.get(container) ?? {};
  const [assigned] = task?.attachments ?? [];
  const network = node.known.network(assigned?.networkId ?? '');
  if (!task || !assigned || !network || nodeId !== node.options.identity.nodeId) return;
  if (node.ports.has(task.id)) return;
  const address = parseIpv4(assigned.address);
  const address6 = assigned.address6 && parseIpv6(assigned.address6);
  const namespace = kernel.addNamespace(`${container.pid}`);
  const place = { network, address, mac: macOfIpv4(address), device: 'eth0' };
  await node.ports.open(
    { named: namedTask(task), serviceId: task.serviceId, names: [task.name] },
    { ...place, ...(address6 && { address6 }), netnsPath: `/netns/${container.pid}` },
  );
  namespace.configure({
    ...{ name: 'eth0', address, mac: place.mac, prefix: parseCidr(network.subnet).prefix },
    gateway: parseIpv4(network.gateway),
    ...(address6 && {
      ipv6: { address: address6, prefix: 64, gateway: parseIpv6(network.gateway6!) },
    }),
  });
}
