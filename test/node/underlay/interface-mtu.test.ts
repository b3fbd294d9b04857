import { test } from 'tap';
import { interfaceMtuBytes } from '../../../src/node/underlay/underlay.ts';

test("a cluster's encryption takes 32 bytes of the MTU once, but never IPv6", (t) => {
  for (const [linkBytes, encrypted, mayBeEncrypted, expected] of [
    [1500, false, false, 1450],
    [1500, false, true, 1418],
    [1500, true, true, 1418],
    [1361, false, true, 1280],
    [1330, false, true, 1280],
    [1329, false, true, 1247],
    [1361, true, true, 1279],
  ] as const) {
    t.equal(interfaceMtuBytes(linkBytes, { ipv6: false, encrypted, mayBeEncrypted }), expected);
  }
  t.end();
});
