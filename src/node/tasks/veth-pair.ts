import { createHash } from 'node:crypto';
import { closeSync, openSync } from 'node:fs';
import { operationFailed } from '../../core/coded-error.ts';
import type { FastPathPrograms } from '../../dataplane/fast-path/fast-path-programs.ts';
import { readOwnSysctl } from '../../io/linux/sysctls.ts';
import { closeTap } from '../../io/linux/tap.ts';
import { keptNameOf, type OpenedTap, type TapOpener } from '../../io/linux/tap-opener.ts';
import {
  addVeth,
  FAST_PATH_GROUP,
  getLink,
  type Link,
  renameLink,
  requireLink,
  setLink,
  silenceLink,
} from '../../io/routing/links.ts';
import {
  attachFilter,
  filterName,
  setNoqueue,
  type TcProgram,
} from '../../io/routing/tc-filters.ts';
import type { HostDifference } from '../host-network/host-reconciler.ts';

/** MTU on the host's side. Only the task's end limits packets, so it can change its MTU alone. */
const HOST_MTU_BYTES = 65_000;

export interface VethNames {
  readonly veth: string;
  readonly tap: string;
}

/** Derives the names of an endpoint's interfaces from a key that survives an agent restart. */
export function vethNamesOf(key: string): VethNames {
  const digits = createHash('sha256').update(key).digest('hex').slice(0, 10);
  return { veth: `weftv${digits}`, tap: `weftt${digits}` };
}

/** Checks whether a name has the format of {@link VethNames.tap}. */
export function isHostTap(name: string): boolean {
  return /^weftt[0-9a-f]{10}$/.test(name);
}

/** Returns the name of the veth's end that belongs to a TAP. */
export function hostEndOf(tap: string): string {
  return tap.replace('weftt', 'weftv');
}

/** Creates a veth with `device` in a namespace, and returns the host's end. May throw `EEXIST`. */
export async function createVeth(
  name: string,
  netnsPath: string | undefined,
  device: string,
): Promise<Link> {
  const netnsFd = openSync(netnsPath ?? '/proc/self/ns/net', 'r');
  try {
    await addVeth({ name, group: FAST_PATH_GROUP }, { name: device, netnsFd });
  } finally {
    closeSync(netnsFd);
  }
  return await requireLink(name);
}

type Programs = Pick<FastPathPrograms, 'fd' | 'link' | 'unlink'>;

export interface VethPairDeps {
  readonly opener: TapOpener;
  readonly queues: number;
  /** Undefined if the kernel refuses this agent's programs. Those of an earlier agent then stay. */
  readonly programs: Programs | undefined;
}

/** TAP through which the packet threads exchange an endpoint's frames. */
export interface HostTap extends OpenedTap {
  readonly index: number;
}

/** Host's end of a veth, and the TAP next to it. A program on each passes frames to the other. */
export class VethPair {
  readonly names: VethNames;
  readonly index: number;
  readonly #deps: VethPairDeps;
  #tap: HostTap;
  /** Interfaces that differed at the last check, as they were then. */
  #damaged: { readonly end?: Link; readonly tap?: Link | 'missing' } = {};

  private constructor(deps: VethPairDeps, names: VethNames, index: number, tap: HostTap) {
    this.#deps = deps;
    this.names = names;
    this.index = index;
    this.#tap = tap;
  }

  /**
   * Adopts or creates the TAP of a veth, and connects both with this agent's programs. Interfaces
   * that already work lose no packet.
   *
   * @throws {Error} if the kernel refuses, or a new TAP lacks programs; the TAP is then closed
   */
  static async connect(deps: VethPairDeps, names: VethNames, end: Link): Promise<VethPair> {
    // A kept TAP is still connected, by the previous agent's programs.
    if (!deps.opener.hasKept(keptNameOf(undefined, names.tap))) requirePrograms(deps, names);
    return new VethPair(deps, names, end.index, await connectTap(deps, names, end));
  }

  get tap(): HostTap {
    return this.#tap;
  }

  /** Compares both interfaces with their desired state. Returns undefined if the veth is gone. */
  async differences(): Promise<readonly HostDifference[] | undefined> {
    const [end, tap] = await Promise.all([getLink(this.index), getLink(this.#tap.index)]);
    if (end === undefined) return undefined;
    const ofEnd = await differencesOf(end, this.names.veth, 'from_task');
    const ofTap = await differencesOf(tap, this.names.tap, 'to_task');
    this.#damaged = {
      ...(ofEnd.length > 0 && { end }),
      ...(ofTap.length > 0 && { tap: tap ?? 'missing' }),
    };
    return [...ofEnd, ...ofTap];
  }

  /**
   * Repairs the interfaces that differed at the last check. The next check reports a later rename or
   * deletion, and damage to the other interface. `useTap` moves the switch port to a new TAP.
   */
  async restore(useTap: () => Promise<void>): Promise<void> {
    const programs = requirePrograms(this.#deps, this.names);
    const { end, tap } = this.#damaged;
    if (end !== undefined) await reset(end, this.names.veth, filterOf(programs, 'from_task'));
    if (tap === 'missing') await this.#replaceTap(useTap);
    else if (tap !== undefined) await reset(tap, this.names.tap, filterOf(programs, 'to_task'));
  }

  async #replaceTap(useTap: () => Promise<void>): Promise<void> {
    const end = await getLink(this.index);
    if (end === undefined) return;
    const old = this.#tap;
    this.#deps.opener.forget(old.fds);
    this.#deps.programs?.unlink(old.index);
    this.#tap = await connectTap(this.#deps, this.names, end);
    await useTap();
    closeTap(old.fds);
  }

  /** Removes both interfaces from the programs' link map. The programs then drop their frames. */
  unlink(): void {
    this.#deps.programs?.unlink(this.index);
    this.#deps.programs?.unlink(this.#tap.index);
  }
}

async function connectTap(deps: VethPairDeps, names: VethNames, end: Link): Promise<HostTap> {
  const { opener, queues, programs } = deps;
  const opened = await opener.openTransient(names.tap, queues);
  let tap: Link | undefined;
  try {
    tap = await requireLink(names.tap);
    if (programs !== undefined) await wire(programs, end, tap);
    return { ...opened, index: tap.index };
  } catch (error) {
    programs?.unlink(end.index);
    if (tap !== undefined) programs?.unlink(tap.index);
    opener.discard(opened.fds);
    throw error;
  }
}

async function wire(programs: Programs, end: Link, tap: Link): Promise<void> {
  programs.link(tap.index, end.index);
  await activate(tap, filterOf(programs, 'to_task'));
  programs.link(end.index, tap.index);
  await activate(end, filterOf(programs, 'from_task'));
}

function filterOf(programs: Programs, name: 'from_task' | 'to_task'): TcProgram {
  return { name, fd: programs.fd(name) };
}

/**
 * Attaches or replaces an interface's program. A new interface comes up last, so the host's network
 * stack never sees a task's frame, and an interface that is up has all of its settings.
 */
async function activate(link: Link, program: TcProgram): Promise<void> {
  await attachFilter(link.index, 'ingress', program);
  if (link.isUp && !hasIpv6(link.name)) return;
  // A new veth gets `noqueue` when it comes up.
  const qdisc = link.kind === 'veth' && link.qdisc === 'noop' ? 'noqueue' : link.qdisc;
  if (qdisc !== 'noqueue') await setNoqueue(link.index);
  await silenceLink(link, { mtuBytes: HOST_MTU_BYTES, isUp: true });
}

/** Applies all settings again. The name is restored only if it was wrong when the interface was `seen`. */
async function reset(seen: Link, name: string, program: TcProgram): Promise<void> {
  let link = await getLink(seen.index);
  if (link === undefined) return;
  if (seen.name !== name) {
    await setLink(link.index, { isUp: false });
    await renameLink(link.index, name);
    link = { ...link, name };
  }
  await activate({ ...link, isUp: false }, program);
}

async function differencesOf(
  link: Link | undefined,
  name: string,
  program: string,
): Promise<readonly HostDifference[]> {
  if (link === undefined) return [{ what: 'interface', detail: `${name} is missing` }];
  const filter = await filterName(link.index, 'ingress');
  const faults = [
    link.name !== name && `was renamed to ${link.name}`,
    !link.isUp && 'is down',
    link.mtuBytes !== HOST_MTU_BYTES && `has the MTU ${link.mtuBytes}`,
    filter !== program && `lacks the tc filter ${program}`,
    hasIpv6(link.name) && 'has IPv6 enabled',
  ];
  return faults.flatMap((fault) =>
    fault ? { what: 'interface', detail: `${name} ${fault}` } : [],
  );
}

function hasIpv6(name: string): boolean {
  return readOwnSysctl(`net/ipv6/conf/${name}/disable_ipv6`) === '0';
}

function requirePrograms({ programs }: VethPairDeps, { veth }: VethNames): Programs {
  if (programs !== undefined) return programs;
  throw operationFailed(`Cannot connect the veth ${veth}: the BPF programs are not loaded`);
}
