// Extension fields of a Compose file that are meant for weft, but are mistyped or misplaced.

import { nearestName } from '../../../core/nearest-name.ts';
import {
  endsLikeRules,
  protectiveNameOf,
  RULE_OPTIONS,
} from '../../../protocol/options/access-labels.ts';
import { HTTP_OPTION, hasProtectedRoute } from '../../../protocol/options/http-routes.ts';
import { NETWORK_OPTIONS } from '../../../protocol/options/network-options.ts';
import { OPTIONS } from '../../../protocol/options/option-tables.ts';
import { RUNTIME_KEY } from '../../../protocol/options/runtimes.ts';
import { DENY_BY_DEFAULT_OPTION } from '../../../protocol/options/traffic-rules.ts';
import { FROM_KEY, ON_KEY } from './convert/convert-ports.ts';
import type { Section } from './section.ts';
import type { Problem } from './stack-error.ts';
import { nearestTo, type TreePath, textOf } from './tree.ts';

const PREFIX = /^x[-_.]we(ft|tf)(?![a-z])[-_.]?/i;
const SERVICE_KEYS = OPTIONS.service
  .flatMap(({ composeKey }) => composeKey ?? [])
  .filter((key) => PREFIX.test(key));

/** Correct spelling and place of each setting, by its name without a prefix. */
const PLACES: ReadonlyMap<string, string> = new Map([
  ...NETWORK_OPTIONS.map((name) => entry(name, ' in driver_opts of a network')),
  ...SERVICE_KEYS.map((key) => entry(key, ', in a service')),
  ...[FROM_KEY, ON_KEY].map((key) => entry(key, ', in an entry of ports')),
  entry(RUNTIME_KEY, ', at the top level or in a service'),
]);

function entry(name: string, place: string): [string, string] {
  return [name.replace(/^(x-weft-|weft\.)/, ''), name + place];
}

/**
 * Finds the unread fields that have weft's prefix, or resemble a protective setting.
 *
 * @param root - Top level of the Compose file, after all supported fields have been read.
 */
export function extensionErrors(root: Section): Problem[] {
  return root.unread(/^x-/i).flatMap((field) => {
    if (isRefused(field.path)) {
      return {
        ...field,
        message: `is not an extension of weft here: expected ${expectedFor(field.path)}`,
      };
    }
    if (!holdsProtectedRoute(root, field.path)) return [];
    return {
      ...field,
      message: `has a protected route: expected that in ${HTTP_OPTION.composeKey}`,
    };
  });
}

/** Finds the unread fields that end like a list of rules, but may belong to another program. */
export function extensionWarnings(root: Section): Problem[] {
  return root
    .unread(/^x-/i)
    .filter(({ path }) => endsLikeRules(String(path.at(-1))))
    .map((field) => ({
      ...field,
      message: `has no effect: rules need ${expectedFor(field.path)}`,
    }));
}

function isRefused(path: TreePath): boolean {
  const name = String(path.at(-1));
  if (path[2] === 'ports' && /^x-(from|on)$/i.test(name)) return true;
  // A field at the top level may only hold a YAML anchor.
  return PREFIX.test(name) || (path.length > 1 && protectiveNameOf(name) !== undefined);
}

/** Skips a field with the same text as the service's routes, which only holds their anchor. */
function holdsProtectedRoute(root: Section, path: TreePath): boolean {
  if (path[0] !== 'services') return false;
  const textAt = (steps: TreePath): string => {
    const node = nearestTo(root.node, steps);
    return (node.kind === 'list' ? node.items : [node]).map(textOf).join();
  };
  const text = textAt(path);
  return hasProtectedRoute(text) && text !== textAt([...path.slice(0, 2), HTTP_OPTION.composeKey]);
}

function expectedFor(path: TreePath): string {
  const key = String(path.at(-1));
  const name = key.replace(PREFIX, '').toLowerCase();
  const near = PLACES.get(nearestName(name, [...PLACES.keys()], Math.ceil(name.length / 3)) ?? '');
  if (path[2] === 'ports') return `${FROM_KEY} or ${ON_KEY}`;
  if (near !== undefined) return near;
  if (path[0] === 'networks' && /deny/.test(name))
    return `${DENY_BY_DEFAULT_OPTION} in driver_opts`;
  if (/allow|deny/.test(name)) {
    return `${RULE_OPTIONS[/allow/.test(name) ? 'allowFrom' : 'denyFrom'].composeKey}, in a service`;
  }
  return `one of ${SERVICE_KEYS.join(', ')}, in a service`;
}
