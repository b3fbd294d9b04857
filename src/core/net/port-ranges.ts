/** Range of consecutive ports. Both bounds are inclusive. */
export type PortRange = readonly [first: number, last: number];

/** Combines ports into the fewest ranges, in ascending order. */
export function portRanges(ports: Iterable<number>): readonly PortRange[] {
  const ranges: [number, number][] = [];
  for (const port of [...new Set(ports)].sort((a, b) => a - b)) {
    const last = ranges.at(-1);
    if (last?.[1] === port - 1) last[1] = port;
    else ranges.push([port, port]);
  }
  return ranges;
}

export function isInRanges(ranges: readonly PortRange[], port: number): boolean {
  for (let index = 0; index < ranges.length; index += 1) {
    const range = ranges[index]; // Loop by index: an iterator would allocate memory for every packet.
    if (range !== undefined && port >= range[0] && port <= range[1]) return true;
  }
  return false;
}

/** Formats a port range: `443` or `21100-21110`. */
export function formatPortRange([first, last]: PortRange): string {
  return first === last ? String(first) : `${first}-${last}`;
}
