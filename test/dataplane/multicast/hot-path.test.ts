import { test } from 'tap';
import { bytesPerCall, NOISE_BYTES } from '../../support/allocation.ts';
import { NOW_MS } from '../world.ts';
import { MulticastWorld, toGroup } from './multicast-world.ts';

test('the replication of a frame allocates nothing', (t) => {
  const world = new MulticastWorld();
  const { vswitch, multicast, ports, start, offload } = world;
  world.copies = undefined;
  for (const frame of [toGroup(), toGroup({ payload: new Uint8Array(16), moreFragments: true })]) {
    world.bytes.set(frame, start);
    const bytes = bytesPerCall(10_000, (calls) => {
      for (let call = 0; call < calls; call += 1) {
        vswitch.fromPort(ports.alice, start, frame.length, false, NOW_MS);
        multicast.replicate(offload, NOW_MS);
      }
    });
    t.ok(bytes < NOISE_BYTES, `${bytes} bytes per frame`);
  }
  t.ok(world.counters.traffic()['multicast-peer-copies'] >= 80_000);
  t.end();
});
