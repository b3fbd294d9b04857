import { isSameJson } from '../../../core/json-values.ts';
import { abortable } from '../../../core/promises.ts';
import type { Loop, Scope } from '../../../core/scope.ts';
import { isDevicePath, readNvidiaGpus } from '../../../io/docker/engine-devices.ts';
import { enginePid, pathInEngine } from '../../../io/docker/engine-process.ts';
import type { HostEngine } from '../../../node/common/shared-deps.ts';
import { DEVICES_MAX, gpuIdOf, hasGpu } from '../../../protocol/options/host-config-devices.ts';
import type { NodeDescription, ServiceAssignment } from '../../../protocol/session-protocol.ts';

/** Interval between checks of the devices that services name. Devices can be plugged in and out. */
const CHECK_INTERVAL_MS = 3_000;

export interface DeviceWatchDeps {
  readonly scope: Scope;
  readonly engine: HostEngine;
  readonly services: () => Iterable<ServiceAssignment>;
  /** Called when the result of {@link DeviceWatch.describe} changes. */
  readonly onChanged: () => void;
}

/** Reports only the devices that services need, to stay small. Reads nothing without any. */
export class DeviceWatch {
  readonly #deps: DeviceWatchDeps;
  /** Names of the devices to look for. The list is BOUNDED by {@link DEVICES_MAX}. */
  #wanted: readonly string[] = [];
  #found: Readonly<Record<string, boolean>> = {};
  readonly #checks: Loop;

  constructor(deps: DeviceWatchDeps) {
    this.#deps = deps;
    this.#checks = deps.scope.loop('devices', () => this.#check());
  }

  describe(node: NodeDescription): NodeDescription {
    return Object.keys(this.#found).length === 0 ? node : { ...node, devices: this.#found };
  }

  /** Starts to look for the devices of the node's current assignments. */
  update(): void {
    const named = new Set([...this.#deps.services()].flatMap(({ devices = [] }) => devices));
    const wanted = [...named].slice(0, DEVICES_MAX).sort();
    if (isSameJson(wanted, this.#wanted)) return;
    if (named.size > DEVICES_MAX) {
      this.#deps.scope.log.warn(
        { named: named.size, checked: DEVICES_MAX },
        'services name too many devices',
      );
    }
    this.#wanted = wanted;
    if (wanted.length === 0) this.#set({});
    else this.#checks.wake();
  }

  async #check(): Promise<number | undefined> {
    const { log, signal } = this.#deps.scope;
    const wanted = this.#wanted;
    if (wanted.length === 0) return undefined;
    try {
      const found = await abortable(this.#find(wanted), signal);
      if (wanted === this.#wanted) this.#set(found);
    } catch (error) {
      // The last result stays valid: a node gets no containers while its engine is unreachable.
      log.debug({ error: String(error) }, 'cannot look for devices');
    }
    return CHECK_INTERVAL_MS;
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
    if (isSameJson(found, this.#found)) return;
    this.#found = found;
    this.#deps.onChanged();
  }
}

function isPath(name: string): boolean {
  return name.startsWith('/');
}
