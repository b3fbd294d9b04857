import { createHmac } from 'node:crypto';
import { constants } from 'node:fs';
import { access, readFile, stat } from 'node:fs/promises';
import { setImmediate as endOfTurn } from 'node:timers/promises';
import { parseIp } from '../../../core/net/ip.ts';
import { readBootId } from '../../../io/disk.ts';
import { findClaimants } from '../../../io/linux/address-claims.ts';
import { spaceOf } from '../../../io/linux/file-system.ts';
import { missingPrerequisites } from '../../../io/linux/prerequisites.ts';
import { readOwnSysctl } from '../../../io/linux/sysctls.ts';
import { priorityState } from '../../../io/priority/real-time.ts';
import { readInterfaces } from '../../../io/routing/kernel-tables.ts';
import { flowFileProblem } from '../../../node/files/flow-file.ts';
import { HOST_DEVICE } from '../../../node/host-network/host-interface.ts';
import type { HostReconciler } from '../../../node/host-network/host-reconciler.ts';
import {
  type FirewallDrop,
  type InspectedHost,
  ITEMS_MAX,
} from '../../../protocol/messages/doctor-examination.ts';
import {
  type Exchange,
  exchangeDrops,
  mergeDrops,
  type OwnSide,
  usesIpv6,
} from './firewall-drops.ts';
import { readFirewalls } from './firewall-reader.ts';

const MACHINE_ID_FILE = '/etc/machine-id';
/** Minimum free space of a file system that does not count as full. */
const FREE_BYTES_MIN = 1024 * 1024;

export interface InspectionPlan {
  /** Source address of the node's packets. Undefined if the host has none. */
  readonly address: string | undefined;
  /** Address at which other nodes reach this host. */
  readonly advertised: string | undefined;
  /** Traffic against which to check the firewalls. */
  readonly exchanges: readonly Exchange[];
  readonly stateDir: string;
  readonly runDir: string;
  /** Key of the machine ID's hash. The ID itself is confidential (machine-id(5)). */
  readonly key: string;
}

/** Gathers the facts of this host. Changes nothing. */
export async function inspectHost(
  reconciler: HostReconciler,
  { address, advertised, exchanges, stateDir, runDir, key }: InspectionPlan,
): Promise<InspectedHost> {
  const links = await readInterfaces();
  const link = links.find(({ addresses }) => addresses.some((one) => one.address === address));
  const underlay = link && { device: link.name, mtuBytes: link.mtuBytes, mac: link.mac };
  const own =
    underlay && address ? { ...underlay, address, advertised, hostDevice: HOST_DEVICE } : undefined;
  const [machine, claims, missing, drops, state, run] = await Promise.all([
    machineOf(key),
    own && claimantsOf(own, [own.address]),
    missingPrerequisites(),
    own ? firewallDrops(own, exchanges) : [],
    fullDirectory(stateDir, false),
    fullDirectory(runDir, flowFileProblem(runDir) !== undefined),
  ]);
  return {
    machine,
    underlay,
    rivals: (claims?.[0] ?? []).filter((mac) => !links.some((one) => one.mac === mac)),
    missing,
    drops: drops.slice(0, ITEMS_MAX),
    conntrack: conntrackUsage(),
    priorityRefusal: priorityState()?.refusal,
    isLockRefused: priorityState()?.isLockRefused,
    fullDirectories: [...state, ...run],
    changes: (await reconciler.recentDifferences()).slice(0, ITEMS_MAX),
    failedRepairs: reconciler.failures,
  };
}

/** Returns the MAC addresses that answer for each address. Returns none without CAP_NET_RAW. */
export async function claimantsOf(
  { device: name, mac }: NonNullable<InspectedHost['underlay']>,
  addresses: readonly string[],
): Promise<readonly (readonly string[])[]> {
  const ips = addresses.map(parseIp);
  const claims = await findClaimants({ name, mac }, ips).catch(() => undefined);
  return ips.map((ip) => claims?.get(ip)?.slice(0, ITEMS_MAX) ?? []);
}

async function firewallDrops(
  own: OwnSide,
  exchanges: readonly Exchange[],
): Promise<FirewallDrop[]> {
  const drops: FirewallDrop[] = [];
  for (const [isIpv6, ofFamily] of Map.groupBy(exchanges, (one) => usesIpv6(own, one))) {
    const tables = await readFirewalls(isIpv6);
    for (const exchange of tables.length === 0 ? [] : ofFamily) {
      drops.push(...exchangeDrops(tables, own, exchange));
      await endOfTurn(); // A large ruleset must not stall gossip.
    }
  }
  return mergeDrops(drops);
}

async function machineOf(key: string): Promise<InspectedHost['machine']> {
  const id = (await readFile(MACHINE_ID_FILE, 'utf8').catch(() => '')).trim();
  if (!/^[\da-f]{32}$/.test(id)) return undefined;
  const { dev, ino } = await stat(MACHINE_ID_FILE);
  const hash = (text: string): string => createHmac('sha256', key).update(text).digest('base64');
  return { id: hash(id), file: hash(`${await readBootId()} ${dev} ${ino}`) };
}

function conntrackUsage(): InspectedHost['conntrack'] {
  const entries = Number(readOwnSysctl('net/netfilter/nf_conntrack_count'));
  const limit = Number(readOwnSysctl('net/netfilter/nf_conntrack_max'));
  return entries >= 0 && limit > 0 ? { entries, limit } : undefined;
}

async function fullDirectory(
  path: string,
  isKnownFull: boolean,
): Promise<InspectedHost['fullDirectories']> {
  const space = await spaceOf(path);
  if (space === undefined) return []; // The agent creates a missing directory when it needs one.
  const isReadOnly = await access(path, constants.W_OK).then(
    () => false,
    ({ code }: NodeJS.ErrnoException) => code === 'EROFS',
  );
  // Root may use the reserved blocks. A total of 0 means that the file system has no limit.
  const lacksBytes = space.sizeBytes > 0 && space.freeBytes < FREE_BYTES_MIN;
  const lacksInodes = space.inodes > 0 && space.freeInodes === 0;
  return isKnownFull || isReadOnly || lacksBytes || lacksInodes ? [{ path, isReadOnly }] : [];
}
