// Builds the facts of imaginary clusters for the doctor's diagnosis. host1 manages and surveys.

import type { Survey, SurveyedNode } from '../../../src/features/doctor/node/doctor-facts.ts';
import { samplePeers } from '../../../src/features/doctor/node/survey.ts';
import type {
  Examination,
  InspectedHost,
  MemberFacts,
  PathFacts,
} from '../../../src/protocol/messages/doctor-examination.ts';

export const NOW_MS: number = Date.UTC(2026, 0, 1);
export const DAY_MS = 86_400_000;

/** Deviations from a healthy cluster. The arguments are the numbers of hosts, starting at 1. */
export interface Deviations {
  readonly node?: (host: number) => Partial<SurveyedNode> | false;
  readonly host?: (host: number) => Partial<InspectedHost> | false;
  readonly member?: (host: number) => Partial<MemberFacts> | false;
  readonly path?: (from: number, to: number) => Partial<PathFacts> | false;
  /** Hosts without an examination. */
  readonly unexamined?: readonly number[];
}

export const HEALTHY_HOST: InspectedHost = {
  underlay: { device: 'eth0', mtuBytes: 1500, mac: '02:00:00:00:00:01' },
  rivals: [],
  missing: [],
  drops: [],
  conntrack: { entries: 10, limit: 1_000 },
  fullDirectories: [],
  changes: [],
  failedRepairs: [],
};

/** Deviation in which no packet arrives at the data path port of host3. */
export const blockDataPath: Deviations = {
  path: (from, to) =>
    [from, to].includes(3) && {
      data: { port: 4789, state: to === 3 ? 'blocked' : 'no-replies' },
      fastPath: undefined,
    },
};

export function surveyOf(count: number, deviations: Deviations = {}): Survey {
  const ids = Array.from({ length: count }, (_, index) => `id${index + 1}`);
  const nodes = ids.map((id, index): SurveyedNode => {
    const number = index + 1;
    const peers = samplePeers(ids, id, 32).map((peer) => Number(peer.slice(2)));
    const isExamined = deviations.unexamined?.includes(number) !== true;
    return {
      id,
      name: `host${number}`,
      address: `10.0.${number >> 8}.${number & 255}`,
      port: 7946,
      isSelf: number === 1,
      state: 'alive',
      version: '1.2.0',
      isTooOld: false,
      isSelected: true,
      ...(isExamined
        ? { examination: examinationOf(number, peers, deviations) }
        : { failure: 'no answer' }),
      ...deviations.node?.(number),
    };
  });
  return { nowMs: NOW_MS, nodes, endpoints: [] };
}

function examinationOf(
  from: number,
  peers: readonly number[],
  deviations: Deviations,
): Examination {
  return {
    host: {
      ...HEALTHY_HOST,
      machine: { id: `m${from}`, file: `f${from}` },
      ...deviations.host?.(from),
    },
    member: {
      managerState: from === 1 ? 'reachable' : 'none',
      certificate: { notBeforeMs: NOW_MS - 2 * DAY_MS, notAfterMs: NOW_MS + 90 * DAY_MS },
      fastPathPort: 4790,
      closedInterfaces: [],
      portConflicts: [],
      networkConflicts: [],
      names: [],
      ...deviations.member?.(from),
    },
    paths: peers.map((to) => ({
      to: `id${to}`,
      gossipTcp: { port: 7946, state: 'open' },
      managerTcp: to === 1 ? { port: 2377, state: 'open' } : undefined,
      isGossipUdpOpen: true,
      clock: { offsetMs: 0, errorMs: 1 },
      data: { port: 4789, state: 'open', loss: { sent: 75, lost: 0 } },
      fastPath: { port: 4790, state: 'open' },
      ...deviations.path?.(from, to),
    })),
  };
}
