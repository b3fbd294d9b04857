import { test } from 'tap';
import { TCP_ACK, TCP_FIN } from '../../src/core/packet.ts';
import { ENTRY_TABLE_BYTES, EntryTable } from '../../src/fast-path/entry-table.ts';
import { FAMILIES, NOW_MS } from '../dataplane/world.ts';
import { bytesPerCall, NOISE_BYTES } from '../support/allocation.ts';
import { cluster, TestThread } from './thread.ts';
import { establish, frameOf } from './traffic.ts';

for (const family of FAMILIES) {
  test(`adding and removing the entries of an IPv${family} flow allocates nothing`, (t) => {
    const table = new EntryTable(new Uint8Array(ENTRY_TABLE_BYTES));
    // The underlay is IPv6, because this test would box the number of an IPv4 VTEP.
    const thread = new TestThread(table).apply(cluster(6));
    const kind = {
      route: 'VIP of remote task',
      protocol: 'tcp',
      family,
      underlay: 6,
    } as const;
    const [forward, reply] = establish(thread, kind);
    const [segment, answer] = [frameOf(forward), frameOf(reply)];
    const fin = frameOf(forward, { tcpFlags: TCP_FIN | TCP_ACK });
    const talk = (): void => {
      for (let packet = 0; packet < 4; packet++)
        thread.switchFrame(forward.sender, segment, false, NOW_MS);
      thread.switchFrame(reply.sender, answer, false, NOW_MS);
    };
    const bytes = bytesPerCall(10_000, (calls) => {
      for (let call = 0; call < calls; call++) {
        talk();
        thread.switchFrame(forward.sender, fin, false, NOW_MS);
      }
    });
    t.ok(bytes < NOISE_BYTES, `${bytes} bytes per round`);
    t.equal(table.size, 0, 'a round ends without entries');
    talk();
    t.equal(table.size, 2, 'a round adds both entries');
    t.end();
  });
}
