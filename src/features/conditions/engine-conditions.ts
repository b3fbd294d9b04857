import type { Scope } from '../../core/scope.ts';
import type { Node } from '../../node/node.ts';
import type { NodeCondition } from '../../protocol/node-conditions.ts';

/** Time that the engine gets to appear after the agent's start, because a host boots it later. */
const BOOT_MS = 60_000;

const AWAY: NodeCondition = {
  kind: 'engine',
  reason: 'the Docker engine does not answer',
  isHung: true,
};

/** Tells `report` whether the node's engine works. A host that has no engine is not sick. */
export function watchEngine(
  scope: Scope,
  node: Node,
  report: (condition: NodeCondition | undefined) => void,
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
