import { isIpAddress } from '../../core/net/ip.ts';
import {
  formatRestriction,
  type PortRestriction,
  type PublishingSpec,
  restrictionFinder,
} from '../../protocol/options/port-restrictions.ts';
import type { PortConfig } from '../common/docker-types.ts';

/** Consecutive published ports that map to one target port or to consecutive target ports. */
interface PortRange {
  readonly protocol: string;
  readonly published: number;
  readonly target: number;
  readonly length: number;
  /** Increment of the target port across the range: 0 or 1. Undefined for a single port. */
  readonly step: number | undefined;
  /** Restriction of the ports, as fields of `--publish`. Empty for open ports. */
  readonly limits: string;
  /** Address on which the ports are open, or `*`. */
  readonly address: string;
}

/**
 * Formats the ports of one publish mode for a table, such as `*:8080->80/tcp` or
 * `*:8080-8082->80-82/tcp`, or `127.0.0.1:53->53/udp (from=127.0.0.2)` for a restricted port.
 *
 * @param spec - Spec of the service, with the restrictions.
 * @param floating - Floating addresses of the service, which take the place of `*`.
 */
export function formatPorts(
  ports: readonly PortConfig[],
  mode: 'ingress' | 'host',
  spec: PublishingSpec = {},
  floating: readonly string[] = [],
): string {
  const restrictionOf = restrictionFinder(spec);
  const ranges: PortRange[] = []; // The list is BOUNDED by the number of published ports.
  const chosen = ports
    .filter((port) => (port.PublishMode ?? 'ingress') === mode)
    .map((port) => ({
      protocol: port.Protocol ?? 'tcp',
      published: port.PublishedPort ?? 0,
      target: port.TargetPort ?? 0,
      ...describeRestriction(restrictionOf(port)),
    }))
    .sort((a, b) => a.protocol.localeCompare(b.protocol) || a.published - b.published);
  for (const port of chosen) {
    const { protocol, published, target, address, limits } = port;
    const last = ranges.at(-1);
    const step = last === undefined ? undefined : target - lastTarget(last);
    if (
      last?.protocol === protocol &&
      last.address === address &&
      last.limits === limits &&
      published === last.published + last.length &&
      (step === 0 || step === 1) &&
      step === (last.step ?? step)
    ) {
      ranges[ranges.length - 1] = { ...last, length: last.length + 1, step };
    } else {
      ranges.push({ ...port, length: 1, step: undefined });
    }
  }
  return ranges
    .flatMap((range) => {
      const published = formatRange(range.published, range.published + range.length - 1);
      const target = formatRange(range.target, lastTarget(range));
      const limits = range.limits === '' ? '' : ` (${range.limits})`;
      const isFloating = range.address === '*' && floating.length > 0;
      return (isFloating ? floating.map(inBrackets) : [range.address]).map(
        (address) => `${address}:${published}->${target}/${range.protocol}${limits}`,
      );
    })
    .join(', ');
}

/** Splits a restriction into its only address, as Docker shows a bound port, and the other fields. */
function describeRestriction(
  restriction: PortRestriction = { from: [], on: [] },
): Pick<PortRange, 'address' | 'limits'> {
  const [only = '', ...others] = restriction.on;
  if (others.length > 0 || !isIpAddress(only))
    return { address: '*', limits: formatRestriction(restriction) };
  return { address: inBrackets(only), limits: formatRestriction({ ...restriction, on: [] }) };
}

function inBrackets(address: string): string {
  return address.includes(':') ? `[${address}]` : address;
}

function lastTarget({ target, length, step = 0 }: PortRange): number {
  return target + (length - 1) * step;
}

function formatRange(first: number, last: number): string {
  return first === last ? `${first}` : `${first}-${last}`;
}
