import type { HostConfig } from './host-config-labels.ts';
import type { GpuRequest } from './host-config-values.ts';

/** Maximum number of different devices that a node looks for and reports. */
export const DEVICES_MAX = 1_024;

/** Prefix of a device name that stands for a GPU, by index or UUID: `gpu:0`. */
const GPU_PREFIX = 'gpu:';

/**
 * Lists the devices that a node must have for a container. A device name is a path, a CDI name, or
 * a GPU such as `gpu:0`. Managers and nodes exchange these names.
 */
export function neededDevices({ devices = [], gpus = [] }: HostConfig): string[] {
  return [...new Set([...devices.map(({ source }) => source), ...gpus.flatMap(neededGpus)])];
}

function neededGpus({ driver, count = 1, deviceIds }: GpuRequest): readonly string[] {
  if (deviceIds === undefined) {
    // GPUs are numbered from 0, so a node with the last index has all the others too.
    return count === 0 ? [] : [`${GPU_PREFIX}${count === 'all' ? 0 : count - 1}`];
  }
  if (driver === 'cdi') return deviceIds;
  // A MIG instance is a part of a GPU: `INDEX:PART`, or `MIG-UUID`. Only the driver knows the parts.
  return deviceIds.map((id) => GPU_PREFIX + (id.startsWith('MIG-') ? 0 : id.split(':')[0]));
}

/** Returns the index or UUID in the name of a GPU, or undefined for any other device. */
export function gpuIdOf(name: string): string | undefined {
  return name.startsWith(GPU_PREFIX) ? name.slice(GPU_PREFIX.length) : undefined;
}

/** Checks whether a host with `count` GPUs and these UUIDs has the GPU with an index or UUID. */
export function hasGpu(id: string, count: number, uuids: readonly string[]): boolean {
  return /^\d+$/.test(id) ? Number(id) < count : uuids.includes(id);
}

/** Checks whether a generic resource is a GPU. NVIDIA's guides use the kind `NVIDIA-GPU`. */
export function isGpuKind(kind: string): boolean {
  return /^(nvidia-)?gpu$/i.test(kind);
}
