import type { Random } from '../../../src/core/capabilities.ts';

/**
 * Container kinds: outside weft, on an overlay, discovered, discovered on the default bridge,
 * discovered with a health check.
 */
export const KINDS = ['plain', 'weft', 'labelled', 'labelled-bridge', 'checked'] as const;
/** Container kind from {@link KINDS}. */
export type Kind = (typeof KINDS)[number];

/** Slot that holds one container at a time. */
export interface Slot {
  readonly id: number;
  /** Index of the slot's host. */
  readonly host: number;
  readonly kind: Kind;
  /** Current name of the container. Changes with each rename. */
  name: string;
  status: 'absent' | 'running' | 'paused' | 'exited';
  /** True if the container is also connected to the second network. */
  isConnected: boolean;
  /** True if the container's health check fails. */
  isIll: boolean;
  /** Number of renames so far. */
  names: number;
}

/** Action on a container. */
export type Verb =
  | 'run'
  | 'start'
  | 'stop'
  | 'kill'
  | 'restart'
  | 'rename'
  | 'pause'
  | 'unpause'
  | 'connect'
  | 'disconnect'
  | 'sicken'
  | 'heal'
  | 'remove';

/** Creates `count` empty slots, spread evenly over the hosts and container kinds. */
export function makeSlots(count: number, hosts: number): Slot[] {
  return Array.from({ length: count }, (_, id) => ({
    id,
    host: id % hosts,
    kind: KINDS[Math.floor(id / hosts) % KINDS.length] ?? 'plain',
    name: `c${id}`,
    status: 'absent',
    isConnected: false,
    isIll: false,
    names: 0,
  }));
}

/**
 * Returns the actions that are valid in a slot's current state. Repeated entries raise an action's
 * probability.
 */
export function verbsFor({ status, kind, isConnected, isIll }: Slot): readonly Verb[] {
  if (status === 'absent') return ['run'];
  if (status === 'exited') return ['start', 'start', 'start', 'rename', 'remove'];
  if (status === 'paused') return ['unpause', 'unpause', 'unpause', 'remove'];
  return [
    ...(['stop', 'kill', 'restart', 'rename', 'pause', 'remove'] as const),
    ...(kind === 'plain' ? [] : [isConnected ? ('disconnect' as const) : ('connect' as const)]),
    ...(kind === 'checked' ? [isIll ? ('heal' as const) : ('sicken' as const)] : []),
  ];
}

/** Chooses a random valid action for a slot. */
export function chooseVerb(slot: Slot, random: Random): Verb {
  const verbs = verbsFor(slot);
  return verbs[Math.floor(random.next() * verbs.length)] ?? 'remove';
}

/** Updates a slot's state to reflect an action. */
export function applyVerb(slot: Slot, verb: Verb): void {
  switch (verb) {
    case 'run':
      slot.status = 'running';
      slot.isConnected = false;
      slot.isIll = false;
      break;
    case 'start':
    case 'restart':
    case 'unpause':
      slot.status = 'running';
      break;
    case 'stop':
    case 'kill':
      slot.status = 'exited';
      break;
    case 'pause':
      slot.status = 'paused';
      break;
    case 'remove':
      slot.status = 'absent';
      break;
    case 'rename':
      slot.names += 1;
      slot.name = `c${slot.id}-${slot.names}`;
      break;
    case 'connect':
    case 'disconnect':
      slot.isConnected = verb === 'connect';
      break;
    case 'sicken':
    case 'heal':
      slot.isIll = verb === 'sicken';
  }
}

/**
 * Networks of the test. Containers start on the first network and may later connect to the second.
 */
export interface NetworkNames {
  readonly first: string;
  readonly second: string;
}

/** Returns the pairs of network and name under which a slot's container must resolve. */
export function namesOf(
  { status, kind, name, isConnected }: Slot,
  { first, second }: NetworkNames,
): readonly (readonly [network: string, name: string])[] {
  if (status === 'absent' || status === 'exited' || kind === 'plain') return [];
  return [[first, name], ...(isConnected ? ([[second, name]] as const) : [])];
}
