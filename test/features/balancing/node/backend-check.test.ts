import { test } from 'tap';
import {
  CHECK_MS,
  checkBackend,
  LOOK_INTERVAL_MS,
  watchRecovery,
} from '../../../../src/features/balancing/node/backend-check.ts';
import type { PortActivity } from '../../../../src/io/linux/listeners.ts';
import type { EjectionReason } from '../../../../src/protocol/messages/ejection.ts';

const open = (unaccepted: number, sentSegments = 7) => ({
  isListening: true,
  hasOtherPort: false,
  unaccepted,
  sentSegments,
});
const CLOSED = { ...open(0), isListening: false };

const CASES: Record<string, [EjectionReason, (PortActivity | undefined)[], EjectionReason?]> = {
  'a stopped process': ['frozen', [open(1), open(3)], 'frozen'],
  'a stopped process with a full backlog': ['unanswered', [open(512), open(512)], 'frozen'],
  'a closed port': ['refused', [CLOSED, CLOSED], 'refused'],
  'a long poll, or refusals by a rule': ['refused', [open(0)]],
  'a busy program that answers': ['frozen', [open(5), open(9, 8)]],
  'a busy program that only reads': ['frozen', [open(5), open(4)]],
  'a program that works again': ['frozen', [open(1), open(3), open(2)]],
  'a program that has begun to listen': ['refused', [CLOSED, open(1)]],
  'a silent port that a VM serves': ['frozen', [CLOSED]],
  'a task that ends during the check': ['refused', [CLOSED, undefined]],
  'a task whose sockets cannot be read': ['refused', [undefined]],
};

test('a check confirms only faults that last, and ends at the first sign of life', async (t) => {
  for (const [name, [suspicion, looks, fault]] of Object.entries(CASES)) {
    const left = [...looks];
    let waitedMs = 0;
    const look = async () => (left.length > 1 ? left.shift() : left[0]);
    const pause = async (ms: number) => {
      waitedMs += ms;
    };
    const found = await checkBackend({ look, pause }, { reason: suspicion, isStarting: false });
    const expectedMs = fault === undefined ? (looks.length - 1) * LOOK_INTERVAL_MS : CHECK_MS;
    t.strictSame([found, waitedMs], [fault, expectedMs], name);
  }
});

test('a fault ends when the program accepts or listens again', async (t) => {
  for (const [fault, looks] of [
    ['frozen', [open(2), open(4), open(4, 9), undefined, open(3)]],
    ['frozen', [open(0)]],
    ['refused', [CLOSED, undefined, open(0)]],
  ] as const) {
    const left = [...looks];
    const hasEnded = watchRecovery(async () => left.shift(), fault);
    while (left.length > 0) t.equal(await hasEnded(), left.length === 0);
  }
});

test('a backend that listens on other ports need not open a port that it never served', async (t) => {
  const check = (isStarting: boolean, ...others: boolean[]) => {
    const look = async () => ({ ...CLOSED, hasOtherPort: others.shift() === true });
    return checkBackend({ look, pause: async () => {} }, { reason: 'refused', isStarting });
  };
  t.equal(await check(true, true, true), undefined);
  t.equal(await check(true, false, true), undefined);
  t.equal(await check(true, false, false), 'refused');
  t.equal(await check(false, true, true), 'refused');
});
