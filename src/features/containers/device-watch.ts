import type { Log } from '../../core/capabilities.ts';
import { DEVICES_MAX, gpuIdOf, hasGpu } from '../../core/options/host-config-devices.ts';
import { isDevicePath, readNvidiaGpus } from '../../io/docker/engine-devices.ts';
import { enginePid, pathInEngine } from '../../io/docker/engine-process.ts';
import { pause } from '../../node/common/pause.ts';
import type { HostEngine } from '../../node/common/shared-deps.ts';
import type { NodeDescription, ServiceAssignment } from '../../protocol/session-protocol.ts';

/** Interval between checks of the devices that services name. Devices can be plugged in and out. */
const CHECK_INTERVAL_MS = 3_000;

export interface DeviceWatchDeps {
  readonly log: Log;
  readonly engine: HostEngine;
  readonly services: () => Iterable<ServiceAssignment>;
  /** Called when the result of {@link DeviceWatch.describe} changes. */
  readonly onChanged: () => void;
}

/**
 * Watcher of the devices that the cluster's services need. The node reports only these devices, so
 * its description stays small. Without such services, the watcher reads nothing.
 */
export class DeviceWatch {
  readonly #deps: DeviceWatchDeps;
  /** Names of the devices to look for. The list is BOUNDED by {@link DEVICES_MAX}. */
  #wanted: readonly string[] = [];
  #found: Readonly<Record<string, boolean>> = {};
  #stop = new AbortController();
  #isClosed = false;

  constructor(deps: DeviceWatchDeps) {
    this.#deps = deps;
  }

  /** Adds the checked devices to a node description. */
  describe(node: NodeDescription): NodeDescription {
    return Object.keys(this.#found).length === 0 ? node : { ...node, devices: this.#found };
  }

  /** Starts to look for the devices of the node's current assignments. */
  update(): void {
    const named = new Set([...this.#deps.services()].flatMap(({ devices = [] }) => devices));
    const wanted = [...named].slice(0, DEVICES_MAX).sort();
    if (this.#isClosed || JSON.stringify(wanted) === JSON.stringify(this.#wanted)) return;
    if (named.size > DEVICES_MAX) {
      this.#deps.log.warn(
        { named: named.size, checked: DEVICES_MAX },
        'services name too many devices',
      );
    }
    this.#wanted = wanted;
    this.#stop.abort();
    this.#stop = new AbortController();
    if (wanted.length === 0) this.#set({});
    else void this.#watch(wanted, this.#stop.signal);
  }

  close(): void {
    this.#isClosed = true;
    this.#stop.abort();
  }

  async #watch(wanted: readonly string[], signal: AbortSignal): Promise<void> {
    while (!signal.aborted) {
      try {
        const found = await this.#find(wanted);
        if (!signal.aborted) this.#set(found);
      } catch (error) {
        // The last result stays valid: a node gets no containers while its engine is unreachable.
        this.#deps.log.debug({ error: String(error) }, 'cannot look for devices');
      }
      await pause(CHECK_INTERVAL_MS, signal);
    }
  }

  /** Looks for devices as the engine sees them. The engine may have its own mount namespace. */
  async #find(wanted: readonly string[]): Promise<Record<string, boolean>> {
    const { client } = this.#deps.engine;
    const root = pathInEngine(enginePid(client.socketPath), '');
    const found: Record<string, boolean> = {};
    const [paths, others] = [wanted.filter(isPath), wanted.filter((name) => !isPath(name))];
    for (const path of paths) found[path] = await isDevicePath(root, path);
    if (others.length === 0) return found;
    const [gpus, { cdiDevices = [] }] = await Promise.all([readNvidiaGpus(root), client.info()]);
    for (const name of others) {
      const id = gpuIdOf(name);
      found[name] =
        id === undefined
          ? cdiDevices.includes(name)
          : hasGpu(id, gpus.count, gpus.uuids) ||
            cdiDevices.some((one) => one.endsWith(`/gpu=${id}`));
    }
    return found;
  }

  #set(found: Readonly<Record<string, boolean>>): void {
    if (JSON.stringify(found) === JSON.stringify(this.#found)) return;
    this.#found = found;
    this.#deps.onChanged();
  }
}

function isPath(name: string): boolean {
  return name.startsWith('/');
}
