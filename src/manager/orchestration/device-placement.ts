import { meetsPlacement } from '../../protocol/constraints.ts';
import {
  gpuIdOf,
  hasGpu,
  isGpuKind,
  neededDevices,
} from '../../protocol/options/host-config-devices.ts';
import { devicesOf, hostConfigOf } from '../objects/granted-options.ts';
import { hasFeature } from '../objects/node-features.ts';
import { availabilityOf } from '../objects/node-shutdown.ts';
import { hasRuntime } from '../state/cluster.ts';
import type { NodeRecord, ServiceRecord, TaskRecord } from '../state/records.ts';

/** State of devices on a node. A node reports a device shortly after a service first names it. */
type Presence = 'present' | 'missing' | 'unknown';

export function hasDevices(node: NodeRecord, task: TaskRecord): boolean {
  return presenceOf(node, neededDevices(hostConfigOf(task))) === 'present';
}

/** Names the devices of a task for a message, such as `device /dev/kvm or GPU 1`. */
export function describeDevices(task: TaskRecord): string {
  const names = neededDevices(hostConfigOf(task)).map((name) => {
    const gpu = gpuIdOf(name);
    return gpu === undefined ? `device ${name}` : `GPU ${gpu}`;
  });
  return names.join(' or ');
}

/** Nodes on which a global service or job gets a task, as far as its devices decide that. */
export class DeviceNodes {
  readonly #nodes: ReadonlyMap<string, NodeRecord>;
  readonly #devices: readonly string[];
  /** True if no suitable node has the devices. Each then gets a pending task that says so. */
  readonly #isMissingEverywhere: boolean;

  constructor(service: ServiceRecord, nodes: ReadonlyMap<string, NodeRecord>) {
    const devices = devicesOf(service);
    const { Placement } = service.spec.TaskTemplate;
    const isEligible = (node: NodeRecord): boolean =>
      node.state === 'ready' &&
      availabilityOf(node) === 'active' &&
      meetsPlacement(node, Placement);
    this.#nodes = nodes;
    this.#devices = devices;
    this.#isMissingEverywhere =
      devices.length > 0 &&
      [...nodes.values()].every(
        (node) => !isEligible(node) || presenceOf(node, devices) === 'missing',
      );
  }

  /** Checks whether a node without a task of the service gets one. */
  includes(node: NodeRecord): boolean {
    return this.#isMissingEverywhere || presenceOf(node, this.#devices) === 'present';
  }

  /**
   * Checks whether a task waits in vain, because its node lacks a device that other nodes may have.
   * A task that has started stays until it ends or an update replaces it.
   */
  evicts({ nodeId = '', status }: TaskRecord): boolean {
    const node = this.#nodes.get(nodeId);
    if (node === undefined || status.state !== 'pending') return false;
    return !this.#isMissingEverywhere && presenceOf(node, this.#devices) === 'missing';
  }
}

function presenceOf(node: NodeRecord, devices: readonly string[]): Presence {
  if (devices.length === 0) return 'present';
  const { devices: reported = {} } = node.description;
  if (!hasFeature(node.description, 'host-options') || !hasRuntime(node, 'docker'))
    return 'missing';
  const states = devices.map((name) => isDeclaredGpu(node, name) || reported[name]);
  if (states.includes(false)) return 'missing';
  return states.includes(undefined) ? 'unknown' : 'present';
}

/** Checks whether the operator declared a GPU as a generic resource of the node. */
function isDeclaredGpu({ description }: NodeRecord, name: string): boolean {
  const id = gpuIdOf(name);
  if (id === undefined) return false;
  const gpus = (description.genericResources ?? []).filter(({ kind }) => isGpuKind(kind));
  const count = gpus.reduce((sum, gpu) => sum + ('count' in gpu ? gpu.count : 1), 0);
  return hasGpu(
    id,
    count,
    gpus.flatMap((gpu) => ('name' in gpu ? [gpu.name] : [])),
  );
}
