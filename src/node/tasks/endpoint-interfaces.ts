import { closeSync, openSync } from 'node:fs';
import type { Public } from '../../core/capabilities.ts';
import { operationFailed } from '../../core/coded-error.ts';
import { prepareNetnsThread } from '../../io/linux/netns-descriptors.ts';
import {
  closeTap,
  openTapNamespace,
  releaseTap,
  type TapQueues,
  tapName,
} from '../../io/linux/tap.ts';
import { keptNameOf, type OpenedTap } from '../../io/linux/tap-opener.ts';
import { deleteLink, getLink, type Link } from '../../io/routing/links.ts';
import type { NetworkAssignment } from '../../protocol/session-protocol.ts';
import { openPortTap, type PortTapDeps } from '../host-network/port-tap.ts';
import type { FastPath } from '../underlay/fast-path.ts';
import type { QueueDrops } from '../underlay/queue-drops.ts';
import { EndpointVeths, type VethEvents } from './endpoint-veths.ts';
import { createVeth, type VethNames, vethNamesOf } from './veth-pair.ts';

export interface InterfacePlace {
  readonly network: NetworkAssignment;
  /**
   * Network namespace in which the interface exists or is created. `device` is its name there. The
   * engine moves an interface from the host's namespace, undefined, into its container and back.
   */
  readonly netnsPath: string | undefined;
  readonly device: string;
  /** Stable name by which the next agent finds an interface that may be moved or renamed. */
  readonly keptAs?: string;
}

/** Current name and namespace of an interface. The receiver closes `netnsFd`. */
export interface FoundInterface {
  readonly netnsFd: number;
  readonly name: string;
}

/** Interface of a task or container: a TAP, or a veth that leads to a TAP on the host. */
export interface EndpointInterface {
  /** TAP of the endpoint's switch port. */
  readonly tap: TapQueues;
  /** Index of the veth's end in the host's namespace. Absent for a TAP. */
  readonly ifindex?: number;
  /** True if the interface has worked since the previous agent, and so is configured. */
  readonly isKept: boolean;
  /** True if the task's interface is a TAP with more than one queue. */
  readonly hasManyQueues: boolean;
  /**
   * Finds the interface after the engine has moved it.
   *
   * @param sandboxPath - Returns the path of the container's namespace.
   * @throws {Error} if the interface or the container is gone, or a veth was not moved yet
   */
  find(sandboxPath: () => string): Promise<FoundInterface>;
  /** Makes {@link close} delete the interface, even if the engine has moved it. */
  release(): void;
  /** Follows the removal of the switch port. The caller deletes the interface or namespace. */
  close(): void;
  /** Closes this agent's descriptors, and leaves the interface in place for a restarted agent. */
  detach(): void;
}

export interface EndpointInterfacesDeps extends PortTapDeps {
  readonly fastPath: Pick<FastPath, 'programs' | 'serves'>;
  readonly queueDrops: Public<QueueDrops>;
}

/** Makes a veth if the fast path serves the network, else a TAP. An interface keeps its kind. */
export class EndpointInterfaces {
  readonly veths: EndpointVeths;
  readonly #deps: EndpointInterfacesDeps;

  constructor(deps: EndpointInterfacesDeps) {
    this.#deps = deps;
    this.veths = new EndpointVeths({ ...deps, queues: deps.dataPlane.threads });
  }

  /** Opens or creates an interface. Throws if the namespace or device cannot be opened. */
  async open(place: InterfacePlace, events: VethEvents): Promise<EndpointInterface> {
    const { netnsPath, device, keptAs } = place;
    // A container's program starts right after the engine's move, and does not wait for the setup.
    prepareNetnsThread();
    const key = keptAs ?? keptNameOf(netnsPath, device);
    const veth = this.#deps.opener.hasKept(key)
      ? undefined
      : await this.#openVeth(vethNamesOf(key), place, events);
    return veth ?? this.#ofTap(await openPortTap(this.#deps, netnsPath, device, keptAs), device);
  }

  /** Adopts the previous agent's interface `place.keptAs` in any namespace, if it exists. */
  async adopt(place: InterfacePlace, events: VethEvents): Promise<EndpointInterface | undefined> {
    const { keptAs, device } = place;
    if (keptAs === undefined) return undefined;
    const tap = this.#deps.opener.adopt(keptAs);
    if (tap !== undefined) return this.#ofTap(tap, device);
    const names = vethNamesOf(keptAs);
    await this.veths.whenFree(names);
    const end = await getLink(names.veth);
    return end && (await this.#ofVeth(names, end, place, events));
  }

  /** Returns undefined if the endpoint has or gets a TAP. */
  async #openVeth(
    names: VethNames,
    place: InterfacePlace,
    events: VethEvents,
  ): Promise<EndpointInterface | undefined> {
    const { network, netnsPath, device } = place;
    const { fastPath, log } = this.#deps;
    await this.veths.whenFree(names);
    const known = await getLink(names.veth);
    if (known !== undefined) {
      const isInPlace = (await getLink(device, netnsPath))?.peerIndex === known.index;
      if (isInPlace) return await this.#ofVeth(names, known, place, events);
      await deleteLink(known.index); // The other end was renamed or moved.
    }
    if (!fastPath.serves(network)) return undefined;
    try {
      const end = await createVeth(names.veth, netnsPath, device);
      return await this.#ofVeth(names, end, place, events);
    } catch (error) {
      if ((error as NodeJS.ErrnoException).code === 'EEXIST') return undefined; // The task has a TAP.
      log.warn({ device, netnsPath, error: String(error) }, 'cannot create a veth: using a TAP');
      await deleteLink(names.veth);
      return undefined;
    }
  }

  async #ofVeth(
    names: VethNames,
    end: Link,
    { netnsPath }: InterfacePlace,
    events: VethEvents,
  ): Promise<EndpointInterface> {
    const pair = await this.veths.connect(names, end, events);
    // The engine expects to find the interface when it moves the interface back to the host.
    let isDeletedAtClose = netnsPath !== undefined;
    return {
      get tap() {
        return pair.tap;
      },
      ifindex: pair.index,
      isKept: pair.tap.isKept,
      hasManyQueues: false,
      find: async (sandboxPath) => await findOtherEnd(pair.index, sandboxPath()),
      release: () => {
        isDeletedAtClose = true;
      },
      close: () => this.veths.remove(pair, isDeletedAtClose),
      detach: () => closeTap(pair.tap.fds),
    };
  }

  #ofTap(tap: OpenedTap, device: string): EndpointInterface {
    const [fd = -1] = tap.fds;
    const unwatch = this.#deps.queueDrops.watchTap(fd);
    return {
      tap,
      isKept: tap.isKept,
      hasManyQueues: tap.fds.length > 1,
      find: async () => {
        this.#deps.queueDrops.sampleTap(fd);
        return { netnsFd: openTapNamespace(fd), name: tapName(fd) ?? device };
      },
      release: () => releaseTap(fd),
      close: () => {
        unwatch();
        this.#deps.opener.discard(tap.fds);
      },
      detach: () => {
        unwatch();
        closeTap(tap.fds);
      },
    };
  }
}

async function findOtherEnd(index: number, netnsPath: string): Promise<FoundInterface> {
  const netnsFd = openSync(netnsPath, 'r');
  try {
    const { peerIndex, isPeerElsewhere } = (await getLink(index)) ?? {};
    const other =
      isPeerElsewhere === true && peerIndex !== undefined
        ? await getLink(peerIndex, `/proc/self/fd/${netnsFd}`)
        : undefined;
    if (other?.peerIndex === index) return { netnsFd, name: other.name };
    throw operationFailed(`Cannot find the other end of interface ${index} in ${netnsPath}`);
  } catch (error) {
    closeSync(netnsFd);
    throw error;
  }
}
