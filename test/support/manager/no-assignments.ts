import type { Assignments } from '../../../src/protocol/assignment-changes.ts';

/** Assignments of a node with nothing to do, and without any optional field. */
export const NO_ASSIGNMENTS: Assignments = {
  leaderFeatures: undefined,
  rulesRevision: undefined,
  clusterId: 'cluster',
  nodeId: 'node',
  ingressAddress: '10.255.0.2',
  ingressAddress6: undefined,
  networks: new Map(),
  services: new Map(),
  tasks: new Map(),
  contents: new Map(),
  nodes: new Map(),
  encryption: 'per-network',
  managers: [],
  certificate: { role: 'worker', issuerPublicKey: 'key', trust: 'root' },
  gossipSeeds: [],
  gossip: undefined,
  gossipKeys: undefined,
  recovery: undefined,
  disk: undefined,
  addresses: [],
  liveness: undefined,
  bannedNodeIds: undefined,
};
