import { resolve } from 'node:path';
import { type Command, InvalidArgumentError } from 'commander';
import type { Mount, Ulimit } from '../core/container-spec.ts';
import { repeatable } from './command.ts';
import { definedFields } from './defined-fields.ts';
import type { ContainerSpec } from './docker-types.ts';
import { mountFlag } from './mount-flag.ts';
import { ipAddress, label, nonEmpty, type Pair, type Parse, pair } from './values.ts';

/** Lists of a container's spec by their flag, with the type of an item. */
interface Lists {
  readonly containerLabel: Pair;
  readonly mount: Mount;
  readonly group: string;
  readonly host: string;
  readonly dns: string;
  readonly dnsSearch: string;
  readonly dnsOption: string;
  readonly sysctl: Pair;
  readonly ulimit: Partial<Ulimit>;
}
type ListName = keyof Lists;

/** `mount` of `service create`, `mountAdd` and `mountRm` of `service update`, and so on; parsed. */
export type ContainerListFlags = {
  readonly [Name in ListName as Name | `${Name}Add`]?: readonly Lists[Name][];
} & { readonly [Name in `${ListName}Rm`]?: readonly string[] };

interface ListFlag<T> {
  readonly flag: string;
  /** Name of the value in the help. */
  readonly value: string;
  readonly what: string;
  readonly parse: Parse<T>;
  /** Name of the value that removes an item. */
  readonly key: string;
}

const LIST_FLAGS: { readonly [Name in ListName]: ListFlag<Lists[Name]> } = {
  containerLabel: {
    flag: 'container-label',
    value: 'name=value',
    key: 'name',
    what: 'label of the tasks',
    parse: label,
  },
  mount: {
    flag: 'mount',
    value: 'mount',
    key: 'target path',
    what: 'mount, such as type=volume,source=data,target=/data',
    parse: mountFlag,
  },
  group: {
    flag: 'group',
    value: 'group',
    key: 'group',
    what: 'supplementary group of the user',
    parse: nonEmpty,
  },
  host: {
    flag: 'host',
    value: 'name:address',
    key: 'name[:address]',
    what: 'line of /etc/hosts',
    parse: hostEntry,
  },
  dns: {
    flag: 'dns',
    value: 'address',
    key: 'address',
    what: "DNS server, in place of the network's",
    parse: ipAddress,
  },
  dnsSearch: {
    flag: 'dns-search',
    value: 'domain',
    key: 'domain',
    what: 'DNS search domain',
    parse: nonEmpty,
  },
  dnsOption: {
    flag: 'dns-option',
    value: 'option',
    key: 'option',
    what: 'option of resolv.conf, such as ndots:2',
    parse: nonEmpty,
  },
  sysctl: {
    flag: 'sysctl',
    value: 'name=value',
    key: 'name',
    what: 'kernel parameter of the container',
    parse: pair,
  },
  ulimit: {
    flag: 'ulimit',
    value: 'name=soft[:hard]',
    key: 'name',
    what: 'resource limit, such as nofile=1024:2048',
    parse: ulimit,
  },
};

/** Adds `--mount` and the like to `service create`. */
export function addListFlags(create: Command): void {
  for (const { flag, value, what, parse } of Object.values<ListFlag<unknown>>(LIST_FLAGS)) {
    create.addOption(repeatable(`--${flag} <${value}>`, `Add a ${what}`, parse));
  }
}

/** Adds `--mount-add`, `--mount-rm` and the like to `service update`. */
export function addListChangeFlags(update: Command): void {
  for (const { flag, value, what, parse, key } of Object.values<ListFlag<unknown>>(LIST_FLAGS)) {
    update
      .addOption(repeatable(`--${flag}-add <${value}>`, `Add or change a ${what}`, parse))
      .addOption(repeatable(`--${flag}-rm <${key}>`, `Remove a ${what}`, nonEmpty));
  }
}

/** `name:address` or `name=address`. @returns `address name`, as a line of /etc/hosts */
function hostEntry(text: string): string {
  const [, name, given = ''] = /^([^\s:=]+)[:=](\S+)$/.exec(text) ?? [];
  if (name === undefined) {
    throw new InvalidArgumentError('expected name:address, such as db:192.0.2.7');
  }
  const address = given.replace(/^\[(.*)\]$/, '$1');
  return `${address === 'host-gateway' ? address : ipAddress(address)} ${name}`;
}

/** Limits of setrlimit(2) that engines know (go-units `ulimit.go`). */
const LIMITS: readonly string[] = [
  ...['core', 'cpu', 'data', 'fsize', 'locks', 'memlock', 'msgqueue', 'nice', 'nofile', 'nproc'],
  ...['rss', 'rtprio', 'rttime', 'sigpending', 'stack'],
];

function ulimit(text: string): Ulimit {
  const [, name = '', soft, hard = soft] =
    /^(\w+)=(-1|\d{1,15})(?::(-1|\d{1,15}))?$/.exec(text) ?? [];
  const limit = { Name: name, Soft: Number(soft), Hard: Number(hard) };
  if (soft === undefined || !LIMITS.includes(name)) {
    throw new InvalidArgumentError(
      `expected name=soft[:hard] with a name of ${LIMITS.join(', ')}; -1 is no limit`,
    );
  }
  if (limit.Hard !== -1 && (limit.Soft === -1 || limit.Soft > limit.Hard)) {
    throw new InvalidArgumentError('expected a soft limit of at most the hard one');
  }
  return limit;
}

/**
 * Changes the lists of a container's spec as the flags ask for. What is removed and added is replaced.
 *
 * @param directory - The directory that relative sources of bind mounts begin in; absolute.
 */
export function withContainerLists(
  container: ContainerSpec,
  flags: ContainerListFlags,
  directory: string,
): ContainerSpec {
  const isItself = (item: string): string => item;
  const { DNSConfig: dns = {} } = container;
  const changes = definedFields({
    Labels: changedRecord(container.Labels, flags, 'containerLabel'),
    Mounts: changed(container.Mounts, flags, 'mount', ({ Target = '' }) => Target)?.map((mount) =>
      mount.Source?.startsWith('.')
        ? { ...mount, Source: resolve(directory, mount.Source) }
        : mount,
    ),
    Groups: changed(container.Groups, flags, 'group', isItself),
    Hosts: changedHosts(container.Hosts, flags),
    Sysctls: changedRecord(container.Sysctls, flags, 'sysctl'),
    Ulimits: changed(container.Ulimits, flags, 'ulimit', ({ Name = '' }) => Name),
  });
  const names = definedFields({
    Nameservers: changed(dns.Nameservers, flags, 'dns', isItself),
    Search: changed(dns.Search, flags, 'dnsSearch', isItself),
    Options: changed(dns.Options, flags, 'dnsOption', isItself),
  });
  return {
    ...container,
    ...changes,
    ...(names === undefined ? {} : { DNSConfig: { ...dns, ...names } }),
  };
}

function additions<Name extends ListName>(
  flags: ContainerListFlags,
  name: Name,
): readonly Lists[Name][] {
  // TypeScript does not see that a mapped type has these keys for every name.
  const lists = flags as Readonly<Record<string, readonly Lists[Name][] | undefined>>;
  return [...(lists[name] ?? []), ...(lists[`${name}Add`] ?? [])];
}

/** @returns undefined if no flag changes the list */
function changed<Name extends ListName>(
  current: readonly Lists[Name][] | undefined,
  flags: ContainerListFlags,
  name: Name,
  keyOf: (item: Lists[Name]) => string,
): Lists[Name][] | undefined {
  const added = additions(flags, name);
  const removed = flags[`${name}Rm`] ?? [];
  if (added.length + removed.length === 0) return undefined;
  const items = new Map((current ?? []).map((item) => [keyOf(item), item])); // BOUNDED by both lists
  for (const key of removed) items.delete(key);
  for (const item of added) items.set(keyOf(item), item);
  return [...items.values()];
}

function changedRecord(
  current: Readonly<Record<string, string>> | undefined,
  flags: ContainerListFlags,
  name: 'containerLabel' | 'sysctl',
): Readonly<Record<string, string>> | undefined {
  const pairs = changed(Object.entries(current ?? {}), flags, name, ([key]) => key);
  return pairs && Object.fromEntries(pairs);
}

/** A line may have several names; `name:address` removes the name from lines of that address alone. */
function changedHosts(
  current: readonly string[] | undefined,
  flags: ContainerListFlags,
): readonly string[] | undefined {
  const { hostRm: removed = [] } = flags;
  const added = additions(flags, 'host');
  if (added.length + removed.length === 0) return undefined;
  const isRemoved = (name: string, address: string): boolean =>
    removed.includes(name) || removed.includes(`${name}:${address}`);
  const kept = (current ?? []).flatMap((line) => {
    const [address = '', ...names] = line.split(/\s+/).filter(Boolean);
    const left = names.filter((name) => !isRemoved(name, address));
    return left.length === 0 ? [] : [[address, ...left].join(' ')];
  });
  return [...new Set([...kept, ...added])];
}
