import { abortable } from '../../../core/promises.ts';
import type { Scope } from '../../../core/scope.ts';
import type { DiskSpace } from '../../../io/linux/file-system.ts';
import type { Node } from '../../../node/node.ts';
import type { OwnCondition } from '../../../protocol/node-conditions.ts';
import type { EngineDisk } from '../../containers/node/engine-disk.ts';

/** Time that the engine gets to appear after the agent's start, because a host boots it later. */
const BOOT_MS = 60_000;
/** Free space below which a container cannot be expected to start. The cleanup of images begins earlier. */
const FREE_BYTES_MIN = 4 * 1024 * 1024;
const FREE_INODES_MIN = 100;
const DISK_CHECK_MS = 1_000;

const AWAY: OwnCondition = {
  kind: 'engine',
  reason: 'the Docker engine does not answer',
  isHung: true,
};

/** Tells `report` whether the node's engine works. A host that has no engine is not sick. */
export function watchEngine(
  scope: Scope,
  node: Node,
  report: (condition: OwnCondition | undefined) => void,
): void {
  const { engine } = node.deps;
  if (engine?.client.socketPath === undefined) return;
  const { watcher } = engine;
  const hadContainers = node.assignments?.tasks.some(({ runtime }) => runtime === 'docker');
  let isOverdue = false;
  const check = (): void =>
    report(watcher.isAway || (isOverdue && !watcher.isConnected) ? AWAY : undefined);
  scope.after(BOOT_MS, () => {
    isOverdue = hadContainers === true;
    check();
  });
  scope.defer(watcher.follow({ connected: async () => check(), awayChanged: check, event() {} }));
  check();
}

export function watchEngineDisk(
  scope: Scope,
  disk: Pick<EngineDisk, 'space'>,
  report: (condition: OwnCondition | undefined) => void,
): void {
  const check = async (): Promise<number> => {
    const space = await abortable(disk.space(), scope.signal);
    const lack = space && lackOf(space);
    report(lack ? { kind: 'engine-disk', reason: `the Docker engine's disk ${lack}` } : undefined);
    return DISK_CHECK_MS;
  };
  scope.loop("check the engine's disk", check).wake();
}

/** A file system without a limit reports no total. */
function lackOf({ sizeBytes, freeBytes, inodes, freeInodes }: DiskSpace): string | undefined {
  if (sizeBytes > 0 && freeBytes < FREE_BYTES_MIN) return 'is full or read-only';
  return inodes > 0 && freeInodes < FREE_INODES_MIN ? 'is out of inodes' : undefined;
}
