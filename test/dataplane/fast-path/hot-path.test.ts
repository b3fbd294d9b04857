import { test } from 'tap';
import { TCP_SYN } from '../../../src/core/net/packet.ts';
import { LAYOUT } from '../../../src/dataplane/fast-path/bpf/bytecode.ts';
import { ENTRY_PAIR } from '../../../src/routing-mesh/connections/connection-records.ts';
import { isClosing, isOpen } from '../../../src/routing-mesh/connections/connection-status.ts';
import { FlowEvent } from '../../../src/routing-mesh/connections/flow-event.ts';
import { bytesPerCall, NOISE_BYTES } from '../../support/allocation.ts';
import { FAMILIES, NOW_MS } from '../world.ts';
import { PlainTable } from './plain-table.ts';
import { cluster, OTHER_VIP, PORTS, setService, TestThread } from './thread.ts';
import { establish, frameOf, request } from './traffic.ts';

const { noteSynAck, noteAck, noteFin, noteRst } = LAYOUT;

for (const family of FAMILIES) {
  // The underlay is IPv6, because these tests would box the number of an IPv4 VTEP.
  const kindOf = (route: string) => ({ route, protocol: 'tcp', family, underlay: 6 }) as const;

  for (const route of ['VIP of remote task', 'client through peer', 'task to local task']) {
    test(`a short IPv${family} connection allocates nothing: ${route}`, (t) => {
      const table = new PlainTable();
      const thread = new TestThread(table).apply(cluster(6));
      const { entries, mesh, tracking } = thread;
      const forward = request(kindOf(route));
      const syns = [1, 2].map((sequence) => frameOf(forward, { tcpFlags: TCP_SYN, sequence }));
      const event = new FlowEvent();
      const seen = { rounds: 0, opened: 0, closed: 0 };
      const bytes = bytesPerCall(5_000, (calls) => {
        for (let call = 0; call < calls; call++) {
          thread.switchFrame(forward.sender, syns[seen.rounds % 2]!, false, NOW_MS);
          const { slot, writer } = mesh.tracker;
          const client = mesh.table.records.get(slot, ENTRY_PAIR) * 2;
          table.note(client + 1, noteSynAck);
          table.note(client, noteAck);
          entries?.collectNews(NOW_MS);
          if (isOpen(writer.status(slot))) seen.opened += 1;
          table.note(client, noteFin);
          table.note(client + 1, noteAck | (call % 2 === 0 ? noteFin : noteRst));
          entries?.sweep(NOW_MS);
          if (isClosing(writer.status(slot))) seen.closed += 1;
          while (tracking.ring.next(event));
          seen.rounds += 1;
        }
      });
      t.ok(bytes < NOISE_BYTES, `${bytes} bytes per round`);
      t.strictSame(new Set(Object.values(seen)), new Set([seen.rounds]), JSON.stringify(seen));
      t.end();
    });
  }

  test(`adding and removing the entries of an open IPv${family} flow allocates nothing`, (t) => {
    const table = new PlainTable();
    const thread = new TestThread(table).apply(cluster(6));
    const [forward, reply] = establish(thread, kindOf('VIP of remote task'));
    const [segment, answer] = [frameOf(forward), frameOf(reply)];
    const talk = (): void => {
      for (let packet = 0; packet < 2; packet++)
        thread.switchFrame(forward.sender, segment, false, NOW_MS);
      thread.switchFrame(reply.sender, answer, false, NOW_MS);
    };
    const bytes = bytesPerCall(10_000, (calls) => {
      for (let call = 0; call < calls; call++) {
        talk();
        thread.entries?.removeOutdated(NOW_MS);
      }
    });
    t.ok(bytes < NOISE_BYTES, `${bytes} bytes per round`);
    t.equal(table.size, 0, 'a round ends without entries');
    talk();
    t.equal(table.size, 2, 'a round adds both entries');
    t.end();
  });
}

for (const family of FAMILIES) {
  test(`conflicts of IPv${family} source ports and refused datagrams allocate nothing`, (t) => {
    const thread = new TestThread(new PlainTable());
    thread.apply([...cluster(6), ...setService(OTHER_VIP, [])]);
    const { vswitch, mesh } = thread;
    const packetOf = (route: string, protocol: 'tcp' | 'udp', changes = {}) => {
      const direction = request({ route, protocol, family, underlay: 6 });
      return { sender: direction.sender, frame: frameOf(direction, changes) };
    };
    const send = ({ sender, frame }: ReturnType<typeof packetOf>): void => {
      thread.switchFrame(sender, frame, false, NOW_MS);
    };
    const viaVip = packetOf('VIP of local task', 'udp');
    const direct = packetOf('task to local task', 'udp');
    const syn = packetOf('task to remote task', 'tcp', { tcpFlags: TCP_SYN });
    const published = packetOf('published remote task', 'udp');
    const returned = {
      sender: request({ route: 'client through peer', protocol: 'udp', family, underlay: 6 })
        .sender,
      frame: thread.send(published.sender, published.frame)!.frame,
    };
    const refused = packetOf('second VIP of local task', 'udp');
    const alice = thread.tables.port(PORTS.alice)!;
    const seen = { rounds: 0, translated: 0, duplicate: 0, resent: 0, unreachable: 0 };
    for (const packet of [viaVip, syn]) send(packet);
    const bytes = bytesPerCall(10_000, (calls) => {
      for (let call = 0; call < calls; call++) {
        seen.rounds += 1;
        send(direct);
        if (vswitch.verdict.changed) seen.translated += 1;
        mesh.path.removeFlow();
        send(syn);
        if (vswitch.decision.action === 'drop') seen.duplicate += 1;
        send(returned);
        if (vswitch.decision.action === 'back') seen.resent += 1;
        send(refused);
        if (vswitch.refuseDatagram(alice, seen.rounds * 10)) seen.unreachable += 1;
      }
    });
    t.ok(bytes < NOISE_BYTES, `${bytes} bytes per round`);
    t.strictSame(new Set(Object.values(seen)), new Set([seen.rounds]), JSON.stringify(seen));
    t.end();
  });
}
