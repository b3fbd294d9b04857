import { Hono } from 'hono';
import { monotonicMs } from '../../dataplane/capture/capture-memory.ts';
import type { Feature } from '../../node/feature.ts';
import { Recorder } from './recorder.ts';
import { recorderApi } from './recorder-api.ts';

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
  routes: (recorder) =>
    new Hono().route(
      '/weft',
      recorderApi(() => recorder()?.cluster),
    ),
};
