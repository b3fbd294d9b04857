import { parseShortPort, tooManyPorts } from '../../../protocol/docker/port-form.ts';
import { PORTS_MAX } from '../../../protocol/options/port-restrictions.ts';
import { applyForms, asText, type Form, labels, listOfOne } from './forms.ts';
import { list, map, scalar, type TreeNode, textOf, withEntry } from './tree.ts';

/** Expands a Compose service's `ports` to the long syntax, with one entry per target port. */
export const ports: Form = (node, path, report) => {
  if (node.kind !== 'list') return node;
  let count = 0;
  const items = node.items.flatMap((item, index) => {
    if (count > PORTS_MAX) return [];
    const text = textOf(item);
    const parsed = text === undefined ? undefined : parseShortPort(text);
    count += Array.isArray(parsed) ? parsed.length : 1;
    if (count > PORTS_MAX) {
      const message = `brings the list to ${tooManyPorts(count)}`;
      report({ place: item.place, path: [...path, index], message });
    }
    if (parsed === undefined) return [longPort(item)];
    if (typeof parsed === 'string') {
      report({ place: item.place, path: [...path, index], message: parsed });
      return [];
    }
    return parsed.map(({ hostIp, published, target, protocol }) =>
      map(
        [
          ...optional('host_ip', hostIp, item.place),
          ['mode', scalar('ingress', item.place)],
          ['protocol', scalar(protocol, item.place)],
          ...optional('published', published, item.place),
          ['target', scalar(target, item.place)],
        ],
        item.place,
      ),
    );
  });
  return list(items, node.place);
};

/** Adds the default mode and protocol. Makes `published` a string, because it may be a range. */
function longPort(item: TreeNode): TreeNode {
  if (item.kind !== 'map') return item;
  const defaults: [string, TreeNode][] = [
    ['mode', scalar('ingress', item.place)],
    ['protocol', scalar('tcp', item.place)],
  ];
  const published = item.entries.get('published');
  const whole = { ...item, entries: new Map([...defaults, ...item.entries]) };
  return published === undefined ? whole : withEntry(whole, 'published', asText(published));
}

function optional(key: string, value: string | undefined, place: TreeNode['place']) {
  return value === undefined ? [] : [[key, scalar(value, place)] as const];
}

/** Expands a Compose service's `volumes` to the long syntax. */
export const volumes: Form = (node, path, report) => {
  if (node.kind !== 'list') return node;
  const items = node.items.map((item, index) => {
    const text = textOf(item);
    if (text === undefined) return applyForms(item, [['volume.labels', labels]], path, report);
    const parsed = parseShortVolume(text);
    if (typeof parsed === 'string') {
      report({ place: item.place, path: [...path, index], message: parsed });
      return item;
    }
    const { place } = item;
    for (const flag of parsed.ignored ?? []) {
      const message = `the mount option ${JSON.stringify(flag)} is ignored: expected ${FLAGS.join(', ')}`;
      report({ place, path: [...path, index], message }, 'warning');
    }
    const bind = [
      ...optional('propagation', parsed.propagation, place),
      ...optional('selinux', parsed.selinux, place),
    ];
    return map(
      [
        ['type', scalar(parsed.type, place)],
        ...optional('source', parsed.source, place),
        ['target', scalar(parsed.target, place)],
        ...(parsed.readOnly ? [['read_only', scalar(true, place)] as const] : []),
        ...(bind.length > 0 ? [['bind', map(bind, place)] as const] : []),
        ...(parsed.noCopy
          ? [['volume', map([['nocopy', scalar(true, place)]], place)] as const]
          : []),
      ],
      place,
    );
  });
  return list(items, node.place);
};

/**
 * Converts `extra_hosts` from `[host=1.2.3.4]` or `{host: 1.2.3.4}` to `{host: [1.2.3.4]}`
 * (compose-go `types.HostsList`).
 */
export const extraHosts: Form = (node, path, report) => {
  if (node.kind === 'map') {
    const entries = [...node.entries].map(
      ([host, value]) => [host, listOfOne(value, path, report)] as const,
    );
    return map(entries, node.place);
  }
  if (node.kind !== 'list') return node;
  const hosts = new Map<string, TreeNode[]>(); // The map of host names is BOUNDED by the number of `extra_hosts` entries.
  for (const [index, item] of node.items.entries()) {
    const [, host, addresses] = /^([^=:]+)[=:](.+)$/.exec(textOf(item)?.trim() ?? '') ?? [];
    if (host === undefined || addresses === undefined) {
      const message = `${JSON.stringify(textOf(item) ?? '')} is ignored: expected name=address`;
      report({ place: item.place, path: [...path, index], message }, 'warning');
      continue;
    }
    const nodes = addresses
      .split(',')
      .map((address) => scalar(address.trim().replace(/^\[(.*)\]$/, '$1'), item.place));
    hosts.set(host, [...(hosts.get(host) ?? []), ...nodes]);
  }
  return map(
    [...hosts].map(([host, addresses]) => [host, list(addresses, node.place)]),
    node.place,
  );
};

/** Fields of a mount, parsed from Compose's short syntax `source:target:mode`. */
export interface LongVolume {
  readonly type: 'bind' | 'volume';
  readonly source?: string;
  readonly target: string;
  readonly readOnly: boolean;
  readonly noCopy: boolean;
  readonly propagation?: string;
  readonly selinux?: string;
  /** Unknown options, such as `cached`, which `docker stack deploy` ignores too. */
  readonly ignored?: readonly string[];
}

const PROPAGATIONS: readonly string[] = [
  ...['rprivate', 'private', 'rshared', 'shared', 'rslave', 'slave'],
];
const FLAGS: readonly string[] = ['ro', 'rw', 'nocopy', 'z', 'Z', ...PROPAGATIONS];
const EXPECTED = 'expected [source:]target[:mode], such as ./data:/data:ro';

/**
 * Parses the short syntax of a mount (compose-go `format.ParseVolume`). A source that starts with
 * `.`, `/` or `~` is a host path. Any other source is a volume name.
 *
 * @returns the mount, or an error message
 */
export function parseShortVolume(text: string): LongVolume | string {
  const parts = text.split(':');
  if (parts.length > 3 || parts.some((part) => part === '')) {
    return `${JSON.stringify(text)} is not a valid mount: ${EXPECTED}`;
  }
  const [first = '', second, mode] = parts;
  const source = second === undefined ? undefined : first;
  const flags = mode?.split(',') ?? [];
  const ignored = flags.filter((flag) => !FLAGS.includes(flag));
  const propagation = flags.findLast((flag) => PROPAGATIONS.includes(flag));
  const selinux = flags.findLast((flag) => flag === 'z' || flag === 'Z');
  return {
    type: source !== undefined && /^[./~]/.test(source) ? 'bind' : 'volume',
    ...(source === undefined ? {} : { source }),
    target: second ?? first,
    readOnly: flags.findLast((flag) => flag === 'ro' || flag === 'rw') === 'ro',
    noCopy: flags.includes('nocopy'),
    ...(propagation === undefined ? {} : { propagation }),
    ...(selinux === undefined ? {} : { selinux }),
    ...(ignored.length === 0 ? {} : { ignored }),
  };
}
