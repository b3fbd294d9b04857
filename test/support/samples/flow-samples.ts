import type { FlowQueryResult } from '../../../src/protocol/messages/flow-messages.ts';
import type { RecordedFlow } from '../../../src/protocol/messages/flow-record.ts';

/** Record of a closed connection from web.1 on node a to db.1 on node b. */
export const RECORDED_FLOW: RecordedFlow = {
  id: 'a-id-mjuohs00-1x2y3z',
  time: '2026-01-01T00:00:00.250Z',
  node: 'a',
  nodeId: 'a-id',
  network: 'app',
  protocol: 'tcp',
  source: {
    ...{ kind: 'task', name: 'web', service: 'web', serviceId: 'web-id', task: 'web.1' },
    ...{ taskId: 'web.1-id', node: 'a', nodeId: 'a-id', address: '10.0.1.5', port: 40_000 },
  },
  destination: {
    ...{ kind: 'task', name: 'db', service: 'db', serviceId: 'db-id', task: 'db.1' },
    ...{ taskId: 'db.1-id', node: 'b', nodeId: 'b-id', address: '10.0.1.6', port: 5432 },
  },
  via: { address: '10.0.1.2', port: 5432 },
  verdict: 'accepted',
  reason: 'rule',
  rule: 'db/allow-from=web',
  end: 'closed',
  sentBytes: 2_048,
  receivedBytes: 300,
  connectMs: 0.25,
  durationMs: 1_500,
  fastPath: true,
};

export const FLOW_RECORDS: FlowQueryResult = {
  flows: [RECORDED_FLOW],
  hasMore: false,
  notices: [{ notice: 'missing', node: 'c', message: 'Node c is missing: it is down' }],
};
