import type { Feature } from '../../../node/feature.ts';
import { PEER_ROUTES } from '../../../protocol/peer-routes.ts';
import { hasEnded } from '../../../runtime/task-steps.ts';
import { ShutdownDrain } from './shutdown-drain.ts';

const DRAINED =
  'node is drained for a shutdown, and takes no tasks. If the host stays up, restart its agent';

export const SHUTDOWN: Feature<ShutdownDrain> = {
  name: 'shutdown',
  create({ features, known, leader, tasks: { executor } }, scope) {
    let hasStarted = false;
    const drain = new ShutdownDrain({
      scope,
      announce: () => leader.session.descriptionChanged(),
      progress: (signal) => leader.requests.call(PEER_ROUTES.DrainWait, { signal }),
      hasAdopted: () => hasStarted,
      halt: () => executor.halt(),
      tasks: () =>
        executor
          .statuses()
          .filter(({ state }) => !hasEnded(state))
          .map(({ taskId }) => known.task(taskId) ?? { name: taskId, stopGraceMs: 0 }),
      handOver: () => features.handOver(),
    });
    return {
      api: drain,
      start: () => {
        hasStarted = true;
      },
      prepareShutdown: () => drain.run(),
      describe: (node) => (drain.hasBegun ? { ...node, isShuttingDown: true } : node),
      problems: () => (drain.hasBegun ? [`This ${DRAINED}`] : []),
      check: async () =>
        drain.hasBegun
          ? [{ severity: 'fault', code: 'shutting-down', text: `the ${DRAINED}` }]
          : [],
    };
  },
};
