import { resolve } from 'node:path';
import { InvalidArgumentError, type Option } from 'commander';
import type { Mount, Ulimit } from '../../protocol/docker/container-spec.ts';
import { parseUlimit } from '../../protocol/options/host-config-values.ts';
import { definedFields } from '../common/defined-fields.ts';
import type { ContainerSpec } from '../common/docker-types.ts';
import { type Flag, repeatable } from '../common/flags.ts';
import { ipAddress, label, nonEmpty, type Pair, type Parse, pair } from '../common/values.ts';
import { hostValue } from './host-flags.ts';
import { mountFlag } from './mount-flag.ts';

/** Item type of each list in a container spec, by the flag's camel-case name. */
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

/** Flags that edit these lists, such as `--mount`, `--mount-add` and `--mount-rm`. */
export type ContainerListFlags = {
  readonly [Name in ListName as Name | `${Name}Add`]?: readonly Lists[Name][];
} & { readonly [Name in `${ListName}Rm`]?: readonly string[] };

interface ListFlag<T> {
  readonly flag: string;
  /** Placeholder for the flag's value in the help text, such as `name=value`. */
  readonly value: string;
  /** Noun that the help text uses for one value of the flag, such as "filesystem mount". */
  readonly noun: string;
  readonly example?: string;
  readonly parse: Parse<T>;
  /** Placeholder in the help text for the value of the removal flag, such as `--mount-rm`. */
  readonly key: string;
}

const LIST_FLAGS: { readonly [Name in ListName]: ListFlag<Lists[Name]> } = {
  containerLabel: {
    flag: 'container-label',
    value: 'name=value',
    key: 'name',
    noun: 'container label',
    parse: label,
  },
  mount: {
    flag: 'mount',
    value: 'mount',
    key: 'target path',
    noun: 'filesystem mount',
    example: 'type=volume,source=data,target=/data or type=bind,source=/srv,target=/srv,readonly',
    parse: mountFlag,
  },
  group: {
    flag: 'group',
    value: 'group',
    key: 'group',
    noun: 'supplementary user group',
    parse: nonEmpty,
  },
  host: {
    flag: 'host',
    value: 'name:address',
    key: 'name[:address]',
    noun: 'line of /etc/hosts',
    example: 'db:192.0.2.7',
    parse: hostEntry,
  },
  dns: {
    flag: 'dns',
    value: 'address',
    key: 'address',
    noun: "DNS server that replaces the network's server",
    parse: ipAddress,
  },
  dnsSearch: {
    flag: 'dns-search',
    value: 'domain',
    key: 'domain',
    noun: 'custom DNS search domain',
    parse: nonEmpty,
  },
  dnsOption: {
    flag: 'dns-option',
    value: 'option',
    key: 'option',
    noun: 'DNS option',
    example: 'ndots:2',
    parse: nonEmpty,
  },
  sysctl: {
    flag: 'sysctl',
    value: 'name=value',
    key: 'name',
    noun: 'kernel parameter of the containers',
    example: 'net.core.somaxconn=1024',
    parse: pair,
  },
  ulimit: {
    flag: 'ulimit',
    value: 'name=soft[:hard]',
    key: 'name',
    noun: 'resource limit',
    example: 'nofile=1024:2048',
    parse: hostValue(parseUlimit),
  },
};

const LISTS = Object.values<ListFlag<unknown>>(LIST_FLAGS);

export const CONTAINER_LIST_FLAGS: readonly Flag[] = LISTS.map(
  (list): Option =>
    repeatable(`--${list.flag} <${list.value}>`, `Add a ${withExample(list)}`, list.parse),
);

export const CONTAINER_LIST_CHANGE_FLAGS: readonly Flag[] = LISTS.flatMap((list): Option[] => {
  const { flag: name, value, noun, parse, key } = list;
  return [
    repeatable(`--${name}-add <${value}>`, `Add or update a ${withExample(list)}`, parse),
    repeatable(`--${name}-rm <${key}>`, `Remove a ${noun}`, nonEmpty),
  ];
});

function withExample({ noun, example }: ListFlag<unknown>): string {
  return example === undefined ? noun : `${noun}, such as ${example}`;
}

/** Parses `name:address` or `name=address` and returns the /etc/hosts line `address name`. */
function hostEntry(text: string): string {
  const [, name, given = ''] = /^([^\s:=]+)[:=](\S+)$/.exec(text) ?? [];
  if (name === undefined) {
    throw new InvalidArgumentError('expected name:address, such as db:192.0.2.7');
  }
  const address = given.replace(/^\[(.*)\]$/, '$1');
  return `${address === 'host-gateway' ? address : ipAddress(address)} ${name}`;
}

/**
 * Applies flags such as `--mount-add` and `--mount-rm`. An item that is both removed and added is
 * replaced. Relative bind mount sources start at the absolute `directory`.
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
  // TypeScript cannot infer property names that depend on the type parameter `Name`.
  const lists = flags as Readonly<Record<string, readonly Lists[Name][] | undefined>>;
  return [...(lists[name] ?? []), ...(lists[`${name}Add`] ?? [])];
}

/** Applies the `-add` and `-rm` flags to one list. Returns undefined if no flag changes it. */
function changed<Name extends ListName>(
  current: readonly Lists[Name][] | undefined,
  flags: ContainerListFlags,
  name: Name,
  keyOf: (item: Lists[Name]) => string,
): Lists[Name][] | undefined {
  const added = additions(flags, name);
  const removed = flags[`${name}Rm`] ?? [];
  if (added.length + removed.length === 0) return undefined;
  // The map is BOUNDED by the container spec's current list plus the items that flags add.
  const items = new Map((current ?? []).map((item) => [keyOf(item), item]));
  const isPair = name === 'sysctl' || name === 'ulimit';
  for (const key of removed) items.delete(isPair ? key.replace(/=.*/s, '') : key);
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

/**
 * Applies `--host`, `--host-add` and `--host-rm` to a container's /etc/hosts lines. A line may have
 * several names. `--host-rm name:address` removes the name only from lines with that address.
 */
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
