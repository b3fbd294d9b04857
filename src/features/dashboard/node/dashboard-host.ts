import type { Clock, Log } from '../../../core/capabilities.ts';
import type { Manager } from '../../../manager/manager.ts';
import type { Identity } from '../../../node/files/identity.ts';
import type { ClusterGossip } from '../../../node/gossip/cluster-gossip.ts';
import type { NodeQueries } from '../../../node/queries/node-queries.ts';
import type { FastPath } from '../../../node/underlay/fast-path.ts';
import type { PathMonitor } from '../../../node/underlay/path-monitor.ts';
import type { UnderlayTransport } from '../../../node/underlay/underlay.ts';
import type { NodeReport } from '../../../protocol/messages/dashboard-messages.ts';
import type { AssignmentSet } from '../../../protocol/session-protocol.ts';
import type { StatusFacts } from '../../../protocol/status-findings.ts';
import type { TaskExecutor } from '../../../runtime/task-executor.ts';
import type { LogOptions, LogRecord } from '../../../runtime/task-runtime.ts';
import type { NodeAddresses } from '../../addresses/node/node-addresses.ts';
import type { Diagnostics } from '../../diagnostics/node/diagnostics.ts';
import type { Flows } from '../../flows/node/flows.ts';
import type { NodeJournal } from './node-journal.ts';
import type { UsageHistory } from './usage-history.ts';

export interface DashboardNode {
  readonly queries: NodeQueries;
  readonly flows: Pick<Flows, 'pairs' | 'query'>;
  readonly recentRequests: () => NodeReport['http'];
  readonly diagnostics: Pick<Diagnostics, 'rules' | 'checkRules'>;
  readonly journal: Pick<NodeJournal, 'events'>;
  readonly usage: Pick<UsageHistory, 'tasks'>;
  readonly addresses: Pick<NodeAddresses, 'holders'>;
  readonly stateDir: string;
  readonly assignments: AssignmentSet | undefined;
  readonly tasks: Pick<TaskExecutor, 'statuses'>;
  readonly peers: Pick<ClusterGossip, 'entries'>;
  readonly paths: Pick<PathMonitor, 'reports'>;
  readonly fastPath: Pick<FastPath, 'report'>;
  readonly transport: Pick<UnderlayTransport, 'drops'>;
  taskLogs(taskId: string, options: LogOptions): AsyncIterable<LogRecord> | undefined;
}

/** Agent that serves a dashboard, and reports to the dashboards of other nodes. */
export interface DashboardHost {
  readonly clock: Clock;
  readonly log: Log;
  readonly hostname: string;
  readonly version: string;
  /** Current membership of the host. Each part is undefined outside a cluster. */
  readonly membership: {
    readonly identity: Pick<Identity, 'nodeId' | 'role' | 'advertiseAddress'> | undefined;
    readonly node: DashboardNode | undefined;
    readonly manager:
      | {
          readonly api: (request: Request) => Response | Promise<Response>;
          readonly leader: Pick<Manager, 'events' | 'health' | 'state'> | undefined;
        }
      | undefined;
  };
  /** Returns the parts of `weft status` that need no packet thread. */
  readonly status: () => StatusFacts;
}
