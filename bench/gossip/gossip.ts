import { SERF } from '../peers/serf.ts';
import type { BenchOptions, Row } from '../rows.ts';
import { gossipLabRowNames, gossipLabRows } from './gossip-lab.ts';
import { gossipSimPeers, gossipSimRowNames, gossipSimRows } from './gossip-sim.ts';
import { benchGossipTable, gossipTablePeers, gossipTableRows } from './gossip-table.ts';

/** Gossip benchmarks, in output order. */
const PARTS = [
  { names: gossipLabRowNames, rows: gossipLabRows, peers: [SERF] },
  { names: gossipSimRowNames(), rows: gossipSimRows, peers: gossipSimPeers() },
  { names: gossipTableRows(), rows: benchGossipTable, peers: gossipTablePeers() },
];

/** Lists the rows of the gossip benchmarks, in output order. */
export function gossipRows(): string[] {
  return PARTS.flatMap(({ names }) => names);
}

/** Lists the programs and baselines that the gossip benchmarks compare with. */
export function gossipPeers(): string[] {
  return [...new Set(PARTS.flatMap(({ peers }) => peers))];
}

/**
 * Measures how fast nodes detect failed members, recover from partitions, and learn each other's
 * endpoints.
 */
export async function* benchGossip(
  options: BenchOptions,
  complain: (text: string, isFailure: boolean) => void,
): AsyncGenerator<Row> {
  for (const { names, rows } of PARTS) {
    const { only } = options;
    if (only === undefined || names.some((name) => only.includes(name))) {
      yield* rows(options, complain);
    }
  }
}
