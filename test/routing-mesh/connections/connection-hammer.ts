// Worker thread that opens, uses and closes connections in a shared table.

import { isMainThread, parentPort, workerData } from 'node:worker_threads';
import {
  Packet,
  PROTO_TCP,
  TCP_ACK,
  TCP_FIN,
  TCP_RST,
  TCP_SYN,
} from '../../../src/core/net/packet.ts';
import { firstStatus, IS_ORIGIN } from '../../../src/routing-mesh/connections/connection-status.ts';
import { ConnectionTable } from '../../../src/routing-mesh/connections/connection-table.ts';
import {
  ConnectionTracker,
  type Following,
  NewFlow,
} from '../../../src/routing-mesh/connections/connection-tracker.ts';
import { FlowEventRing } from '../../../src/routing-mesh/connections/flow-event-ring.ts';
import { FlowKey, packOwner, packPorts } from '../../../src/routing-mesh/connections/flow-key.ts';
import { Flow } from '../../../src/routing-mesh/flow.ts';

export interface HammerTask {
  readonly memory: SharedArrayBuffer;
  readonly events: SharedArrayBuffer;
  readonly capacity: number;
  /** Number of the thread, which is also the address of its client. */
  readonly client: number;
  readonly connections: number;
  /** True if a reset ends each connection, and not two FINs. */
  readonly resets?: boolean;
}

/** Number of connections that one thread keeps open. */
const OPEN_AT_ONCE = 8;

/** Runs the connections of one thread. Returns the number of packets that missed their connection. */
export function hammer(task: HammerTask): number {
  const { capacity, client, connections } = task;
  const memory = new Uint8Array(task.memory);
  const table = new ConnectionTable({
    memory,
    capacity,
    hashKey: new Uint8Array(8),
    sharing: 'further',
  });
  const tracker = new ConnectionTracker(table, {
    events: new FlowEventRing(task.events),
    nowUs: () => 0,
  });
  const flow = new NewFlow();
  const reply = new FlowKey();
  const select = (index: number): void => {
    flow.key.owner = packOwner(1, PROTO_TCP);
    flow.key.source.setIpv4(client);
    flow.key.destination.setIpv4(99);
    flow.key.ports = packPorts(index & 0xffff, 80);
    flow.setEnds();
    reply.setReplyTo(flow.key);
  };
  let missed = 0;
  const [found, packet] = [new Flow(), new Packet()];
  const follow = (key: FlowKey, tcpFlags: number): Following => {
    Object.assign(packet, { protocol: PROTO_TCP, tcpFlags, length: 10 });
    tracker.read(key, found);
    return tracker.follow(key, found, packet);
  };
  const send = (key: FlowKey, tcpFlags: number): void => {
    if (follow(key, tcpFlags) !== 'known') missed += 1;
  };
  flow.status = firstStatus(PROTO_TCP, TCP_SYN) | IS_ORIGIN;
  for (let index = 0; index < connections + OPEN_AT_ONCE; index++) {
    if (index < connections) {
      select(index);
      follow(flow.key, TCP_SYN);
      tracker.open(flow);
      send(reply, TCP_SYN | TCP_ACK);
      send(flow.key, TCP_ACK);
    }
    if (index < OPEN_AT_ONCE) continue;
    select(index - OPEN_AT_ONCE);
    if (!task.resets) send(flow.key, TCP_FIN | TCP_ACK);
    send(reply, task.resets ? TCP_RST : TCP_FIN | TCP_ACK);
  }
  return missed;
}

if (!isMainThread) parentPort?.postMessage(hammer(workerData));
