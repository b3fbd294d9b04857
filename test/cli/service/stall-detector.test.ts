import { test } from 'tap';
import type { ServiceSpec } from '../../../src/cli/common/docker-types.ts';
import type { SlotProgress } from '../../../src/cli/service/convergence.ts';
import { StallDetector } from '../../../src/cli/service/stall-detector.ts';

const MINUTE_NS = 60e9;
const JOB: ServiceSpec = { Mode: { ReplicatedJob: {} } };

function slot(state: string, rest: Partial<SlotProgress> = {}): SlotProgress {
  return {
    name: '1',
    state,
    error: '',
    isUpToDate: true,
    isDone: false,
    isLost: false,
    ended: [],
    ...rest,
  };
}

/** Polls once a minute for a day. Returns the minute at which the detector reports a stall. */
function stallsAt(spec: ServiceSpec, slotsAt: (minute: number) => SlotProgress[]) {
  const detector = new StallDetector();
  for (let minute = 0; minute < 24 * 60; minute += 1) {
    const progress = { desired: 1, done: 0, isConverged: false, slots: slotsAt(minute) };
    if (detector.record(spec, progress, minute === 0 ? 0 : 60_000)) return minute;
  }
  return undefined;
}

/** Returns the slots of a rolling update that replaces one task every `minutes`. */
function rolling(minutes: number, minute: number, count = 400): SlotProgress[] {
  return Array.from({ length: count }, (_, index) =>
    slot('running', { name: String(index), isUpToDate: index * minutes <= minute }),
  );
}

const restarting = (minute: number) => [
  slot(minute % 2 === 0 ? 'running' : 'preparing', { ended: [`task-${minute}`] }),
];

test('a task that stays pending or keeps restarting stalls after five minutes', async (t) => {
  t.equal(
    stallsAt({}, () => [slot('pending')]),
    5,
  );
  t.equal(stallsAt({}, restarting), 5);
});

test('a slow update does not stall while it replaces tasks', async (t) => {
  t.equal(
    stallsAt({}, (minute) => rolling(4, minute)),
    undefined,
  );
  t.equal(
    stallsAt({}, (minute) => rolling(60, minute, 30)),
    5,
  );
  const delayed = { UpdateConfig: { Delay: 60 * MINUTE_NS } };
  t.equal(
    stallsAt(delayed, (minute) => rolling(60, minute, 30)),
    undefined,
  );
});

test('a rollback makes progress in slots that the update had finished', async (t) => {
  const slotsAt = (minute: number) => rolling(4, minute < 100 ? minute : minute - 100);
  t.equal(stallsAt({}, slotsAt), undefined);
});

test("the progress of a slot's first pull is progress", async (t) => {
  const pulling = (minute: number, ended: string[] = []) => {
    const Message = `pulling image: ${Math.min(minute, 100)}`;
    return [slot('preparing', { ended, task: { Status: { State: 'preparing', Message } } })];
  };
  t.equal(stallsAt({}, pulling), 130);
  t.equal(
    stallsAt({}, (minute) => pulling(minute, ['failed'])),
    5,
  );
});

test("a first pull or health check has 30 minutes, plus the service's own periods", async (t) => {
  t.equal(
    stallsAt({}, () => [slot('preparing')]),
    30,
  );
  const ContainerSpec = { Healthcheck: { StartPeriod: 45 * MINUTE_NS } };
  t.equal(
    stallsAt({ TaskTemplate: { ContainerSpec } }, () => [slot('starting')]),
    75,
  );
});

test('a job may run for any time, but may not fail forever', async (t) => {
  t.equal(
    stallsAt(JOB, () => [slot('running')]),
    undefined,
  );
  t.equal(stallsAt(JOB, restarting), 19);
});
