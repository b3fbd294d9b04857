import type { FastPathStatus } from '../protocol/messages/status-messages.ts';
import type { Node } from './node.ts';

export function fastPathStatus({ fastPath, dataPlane, ports }: Node): FastPathStatus {
  const { size = 0, capacity = 0 } = dataPlane.fastPathEntries ?? {};
  return { ...fastPath.report, entries: size, capacity, tapEndpoints: ports.tapsOnServedNetworks };
}
