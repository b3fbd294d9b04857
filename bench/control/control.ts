import { DOCKER_SWARM } from '../peers/docker-swarm.ts';
import type { BenchOptions, Row } from '../rows.ts';
import { controlLabRowNames, controlLabRows } from './control-lab.ts';
import { controlLargePeers, controlLargeRowNames, controlLargeRows } from './control-large.ts';
import { controlLeaderRowNames, controlLeaderRows } from './control-leader.ts';
import { controlPortsPeers, controlPortsRowNames, controlPortsRows } from './control-ports.ts';
import { controlScalePeers, controlScaleRowNames, controlScaleRows } from './control-scale.ts';
import { controlSizePeers, controlSizeRowNames, controlSizeRows } from './control-size.ts';
import { rollingUpdatePeers, rollingUpdateRowNames, rollingUpdateRows } from './rolling-update.ts';

/** Control plane benchmarks, in output order. */
const PARTS = [
  { names: controlLabRowNames, rows: controlLabRows, peers: [DOCKER_SWARM] },
  { names: controlLeaderRowNames, rows: controlLeaderRows, peers: [DOCKER_SWARM] },
  { names: rollingUpdateRowNames, rows: rollingUpdateRows, peers: rollingUpdatePeers },
  { names: controlScaleRowNames, rows: controlScaleRows, peers: controlScalePeers },
  { names: controlSizeRowNames, rows: controlSizeRows, peers: controlSizePeers },
  { names: controlLargeRowNames, rows: controlLargeRows, peers: controlLargePeers },
  { names: controlPortsRowNames, rows: controlPortsRows, peers: controlPortsPeers },
];

/** Lists the rows of the control plane benchmarks, in output order. */
export function controlRows(): string[] {
  return PARTS.flatMap(({ names }) => names);
}

/** Lists the programs and baselines that the control plane benchmarks compare with. */
export function controlPeers(): string[] {
  return [...new Set(PARTS.flatMap(({ peers }) => peers))];
}

/** Measures how fast services reach their desired state, and how much memory an idle node uses. */
export async function* benchControl(
  options: BenchOptions,
  complain: (text: string, isFailure: boolean) => void,
): AsyncGenerator<Row> {
  const { only } = options;
  for (const { names, rows } of PARTS) {
    if (only === undefined || names.some((name) => only.includes(name))) {
      yield* rows(options, complain);
    }
  }
}
