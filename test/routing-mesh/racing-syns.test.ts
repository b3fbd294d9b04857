import { test } from 'tap';
import { parseIp } from '../../src/core/net/ip.ts';
import { TCP_ACK, TCP_RST, TCP_SYN } from '../../src/core/net/packet.ts';
import {
  ConnectionTable,
  connectionTableBytes,
} from '../../src/routing-mesh/connections/connection-table.ts';
import { ConnectionTracker } from '../../src/routing-mesh/connections/connection-tracker.ts';
import { FragmentTable } from '../../src/routing-mesh/fragment-table.ts';
import { PacketPath } from '../../src/routing-mesh/packet-path.ts';
import { ServiceTable } from '../../src/routing-mesh/service-table.ts';
import { Verdict } from '../../src/routing-mesh/verdict.ts';
import { ethernetFrame, type FrameSpec } from '../dataplane/frames.ts';
import { endpointText, parsed } from './packets.ts';

const SCOPE = 4096;
const CAPACITY = 64;
const CLIENT = '10.0.0.9:40000';
const SYN = { from: CLIENT, to: '10.0.0.100:80', tcpFlags: TCP_SYN, sequence: 1 };
const REFUSAL = { to: CLIENT, tcpFlags: TCP_RST | TCP_ACK, acknowledgment: 2 };

/** Table at whose lock another thread can get ahead. */
class RacedTable extends ConnectionTable {
  overtake: (() => void) | undefined;

  override lock(): void {
    const { overtake } = this;
    this.overtake = undefined;
    overtake?.();
    super.lock();
  }
}

/** Returns a table, and two threads that each pass a segment and return its new destination. */
function rig() {
  const hashKey = new Uint8Array(8);
  const memory = new Uint8Array(connectionTableBytes(CAPACITY));
  const flows = new RacedTable({ memory, capacity: CAPACITY, hashKey });
  const fragments = new FragmentTable(flows);
  const services = new ServiceTable();
  const backends = ['10.0.0.2', '10.0.0.3', '10.0.0.4'].map(
    (id) => ({ id, address: parseIp(id), scope: SCOPE, weight: 1, state: 'active' }) as const,
  );
  const [vip, gateway] = [parseIp('10.0.0.100'), parseIp('10.0.0.1')];
  services.set({ scope: SCOPE, vip, gateway, backends });
  const thread = () => {
    const path = new PacketPath({ services, tracker: new ConnectionTracker(flows), fragments });
    return (spec: FrameSpec, nowMs = 0): string => {
      const view = new DataView(ethernetFrame(spec).slice().buffer);
      const packet = parsed(view);
      path.fromLocal(packet, view, SCOPE, false, nowMs, new Verdict());
      return endpointText(packet.destination, packet.destinationPort);
    };
  };
  return { flows, one: thread(), other: thread() };
}

for (const cause of ['refusal', 'silence']) {
  test(`two threads that repeat a SYN after a ${cause} use one backend`, async (t) => {
    const { flows, one, other } = rig();
    const first = one(SYN);
    if (cause === 'refusal') one({ ...REFUSAL, from: first });
    let second = '';
    flows.overtake = () => {
      second = other(SYN, 1_000);
    };
    t.equal(one(SYN, 1_000), second);
    t.not(second, first);
  });
}

test('a retransmission keeps a backend that answers just before the lock', async (t) => {
  const { flows, one, other } = rig();
  const first = one(SYN);
  flows.overtake = () => other({ from: first, to: CLIENT, tcpFlags: TCP_SYN | TCP_ACK }, 1_000);
  t.equal(one(SYN, 1_000), first);
});

test('a first SYN keeps the flow that another thread has just moved to a backend', async (t) => {
  const { flows, one, other } = rig();
  let second = '';
  flows.overtake = () => {
    other({ ...REFUSAL, from: other(SYN) });
    second = other(SYN);
  };
  t.equal(one(SYN), second);
});
