import { rm } from 'node:fs/promises';
import { monotonicMs } from '../../../dataplane/capture/capture-memory.ts';
import { inCluster, localRoutes } from '../../../node/common/local-routes.ts';
import type { Feature } from '../../../node/feature.ts';
import { RECORDER_ROUTES } from '../../../protocol/messages/recorder-messages.ts';
import { failedTasksIn } from './failed-tasks.ts';
import { Recorder } from './recorder.ts';

export const RECORDER: Feature<Recorder> = {
  name: 'recorder',
  create({ options, queries, transport, view, known, tables }, scope) {
    const recorder = new Recorder(
      {
        scope,
        monotonicMs,
        queries,
        rings: transport.recorder?.rings,
        view,
        assignments: () => known.current,
        ruleName: (rule) => tables.rules.nameOf(rule),
      },
      options.stateDir,
    );
    return {
      api: recorder,
      loadSaved: () => void recorder.failed.loadSaved(),
      taskChanged: (status) => recorder.taskChanged(status),
      leave: () => recorder.failed.remove(),
    };
  },
  discard: (stateDirectory) => rm(failedTasksIn(stateDirectory), { recursive: true, force: true }),
  routes: (recorder) =>
    localRoutes(RECORDER_ROUTES, {
      RecordedPackets: ({ query }) => inCluster(recorder()).cluster.capture(query),
      FailedTaskList: () => inCluster(recorder()).cluster.failedTasks(),
      FailedTaskPackets: ({ query }) => inCluster(recorder()).cluster.captureFailed(query.task),
    }),
};
