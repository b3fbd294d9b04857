import { abortable } from '../../../core/promises.ts';
import type { Scope } from '../../../core/scope.ts';
import type { DiskProbe } from '../../../io/disk.ts';
import { diskFault } from '../../../io/file-error.ts';
import type { OwnCondition } from '../../../protocol/node-conditions.ts';

/** Interval of the checks that need no I/O. An update must not stop a task on a disk just filled. */
const CHECK_INTERVAL_MS = 1_000;
/** Interval of the writes to a disk that looks sound. Only a write finds a stall. */
const WRITE_INTERVAL_MS = 10_000;
/** Time after which a write counts as stalled. A busy disk needs a few seconds. */
export const STALL_MS = 15_000;

/** Tells `report` after each check whether a disk is full, read-only, failing or stalled. */
export function watchDisk(
  scope: Scope,
  disk: DiskProbe,
  report: (condition: OwnCondition | undefined) => void,
): void {
  let writeAtMs = scope.clock.nowMs() + WRITE_INTERVAL_MS;
  const probe = async (): Promise<undefined> => {
    if (scope.clock.nowMs() < writeAtMs && (await disk.looksSound())) return;
    writeAtMs = Number.NEGATIVE_INFINITY; // Only a successful write ends a fault.
    await disk.write();
    writeAtMs = scope.clock.nowMs() + WRITE_INTERVAL_MS;
  };
  const check = async (): Promise<number> => {
    const cancel = scope.after(STALL_MS, () =>
      report({ kind: 'disk', reason: 'writes to the state directory hang', isHung: true }),
    );
    const fault = await abortable(probe(), scope.signal).catch(diskFault);
    cancel();
    const reason = `the state directory takes no writes: ${fault}`;
    if (!scope.isClosed) report(fault === undefined ? undefined : { kind: 'disk', reason });
    return CHECK_INTERVAL_MS;
  };
  scope.loop('check the disk', check).wake();
}
