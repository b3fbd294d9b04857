import type { LabelPlacement, SeenContainer } from '../../docker/label-placement.ts';
import type { EngineContainer } from '../../io/docker/engine-objects.ts';
import type { Membership } from '../tasks/endpoint-ports.ts';
import type { AddedInterface, WantedInterface } from './discovered-interfaces.ts';

/** Of an id, as the engine shows it. */
const SHORT_ID_CHARS = 12;

/** One container whose labels name a service, and what was made of it. */
export interface DiscoveredEntry {
  /** Undefined once it does not run any more, or is none of the labels' business. */
  seen: SeenContainer | undefined;
  placement: LabelPlacement | undefined;
  made: AddedInterface | undefined;
  isWorking: boolean;
  /** Why it has no interface though it should. */
  failure: string | undefined;
  retry: NodeJS.Timeout | undefined;
  /** Its process that is waited for, or was, until it listens on its ports. */
  awaitedPid: number | undefined;
  listeningPid: number | undefined;
  /** What was said in the log last. */
  said: string | undefined;
}

/** A place as a part of a service. */
export type MemberPlacement = Extract<LabelPlacement, { readonly kind: 'member' }>;

/** One of which nothing is known. */
export function newEntry(): DiscoveredEntry {
  return {
    seen: undefined,
    placement: undefined,
    made: undefined,
    isWorking: false,
    failure: undefined,
    retry: undefined,
    awaitedPid: undefined,
    listeningPid: undefined,
    said: undefined,
  };
}

/** The interface that a container is to have of this agent; undefined if none. */
export function wantedOf({ seen, placement }: DiscoveredEntry): WantedInterface | undefined {
  if (seen === undefined || placement?.kind !== 'member' || placement.isOnNetwork) return undefined;
  const { id, name, sandboxKey, dns } = seen.container;
  const { networkId, report } = placement;
  const names = namesOf(seen.container);
  // The engine's default bridge has no DNS server.
  const hasEngineResolver = seen.container.endpoints.some((one) => one.networkName !== 'bridge');
  return {
    ...{ id, name, names, sandboxKey, networkId, service: report.service },
    ...(placement.hasNames ? {} : { asksNames: dns, hasEngineResolver }),
  };
}

/** Whether both are one interface, or there is none of either. */
export function isSamePlace(
  a: WantedInterface | undefined,
  b: WantedInterface | undefined,
): boolean {
  return a?.sandboxKey === b?.sandboxKey && a?.networkId === b?.networkId;
}

/** What a container is found by on its network, besides its service. */
export function namesOf({ id, name, hostname }: EngineContainer): readonly string[] {
  return [...new Set([name, id.slice(0, SHORT_ID_CHARS), hostname])].filter((one) => one !== '');
}

/** What is said of a container that is part of a service. */
export function membershipOf(entry: DiscoveredEntry, placement: MemberPlacement): Membership {
  const { serviceId, networkId, weight } = placement;
  const state = stateOf(entry, placement);
  return { serviceId, networkId, state, ...(weight === undefined ? {} : { weight }) };
}

/** Whether it takes flows: one whose process does not listen yet is as good as starting. */
export function stateOf(
  { seen, listeningPid }: DiscoveredEntry,
  { state }: MemberPlacement,
): Membership['state'] {
  const listens = listeningPid !== undefined && listeningPid === seen?.container.pid;
  return state === 'active' && !listens ? 'warm' : state;
}
