import type { BenchOptions, Row } from '../rows.ts';
import {
  containerTcpPeers,
  containerTcpRowNames,
  containerTcpRows,
} from './docker-container-tcp.ts';
import { firstPacketPeers, firstPacketRowNames, firstPacketRows } from './docker-first-packet.ts';

/** Container benchmarks, in output order. */
const PARTS = [
  { names: firstPacketRowNames, rows: firstPacketRows, peers: firstPacketPeers },
  { names: containerTcpRowNames, rows: containerTcpRows, peers: containerTcpPeers },
];

/** Lists the rows of the container benchmarks, in output order. */
export function dockerRows(): string[] {
  return PARTS.flatMap(({ names }) => names);
}

/** Lists the Docker network types that the container benchmarks compare weft with. */
export function dockerPeers(): string[] {
  return PARTS.flatMap(({ peers }) => peers);
}

/** Compares containers on weft networks with containers on Docker's built-in networks. */
export async function* benchDocker(
  options: BenchOptions,
  complain: (text: string, isFailure: boolean) => void,
): AsyncGenerator<Row> {
  for (const { names, rows, peers } of PARTS) {
    const isWanted =
      options.only === undefined || names.some((name) => options.only?.includes(name));
    const hasPeer =
      options.peers === undefined || peers.some((name) => options.peers?.includes(name));
    if (!isWanted || !hasPeer) continue;
    try {
      yield* rows(options);
    } catch (error) {
      complain(`${names.join(', ')}: ${error instanceof Error ? error.message : error}`, true);
    }
  }
}
