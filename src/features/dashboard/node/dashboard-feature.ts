import type { Feature } from '../../../node/feature.ts';
import { ADDRESSES } from '../../addresses/node/addresses-feature.ts';
import { OUTLIERS } from '../../balancing/node/outliers-feature.ts';
import { DIAGNOSTICS } from '../../diagnostics/node/diagnostics-feature.ts';
import { FLOWS } from '../../flows/node/flows-feature.ts';
import type { DashboardNode } from './dashboard-host.ts';
import { NodeJournal } from './node-journal.ts';
import { readTaskUsage } from './task-usage.ts';
import { UsageHistory } from './usage-history.ts';

/** A node's part of the dashboard. The agent owns the listener, which outlives any node. */
export const DASHBOARD: Feature<DashboardNode> = {
  name: 'dashboard',
  create(node, scope) {
    const { features, queries, peers, paths, fastPath, transport, tasks } = node;
    const journal = new NodeJournal(scope.clock);
    features.use(OUTLIERS).board.onChange = (...change) => journal.ejectionChanged(...change);
    const usage = new UsageHistory(scope, {
      read: () => readTaskUsage(tasks.executor),
      serviceOf: (taskId) => node.assignments?.tasks.find(({ id }) => id === taskId)?.serviceName,
    });
    return {
      api: {
        queries,
        peers,
        paths,
        fastPath,
        transport,
        journal,
        usage,
        stateDir: node.options.stateDir,
        addresses: features.use(ADDRESSES),
        flows: features.use(FLOWS),
        recentRequests: () => features.hook('recentRequests')?.(),
        diagnostics: features.use(DIAGNOSTICS),
        tasks: tasks.executor,
        taskLogs: (taskId, options) => tasks.logs(taskId, options),
        get assignments() {
          return node.assignments;
        },
      },
      define: ({ services }, before) => journal.servicesChanged(before?.services, services),
      taskChanged: () => usage.taskChanged(),
      memberChanged: (change, member) => journal.memberChanged(change, member),
      sessionChanged: (isOpen) => journal.sessionChanged(isOpen),
    };
  },
};
