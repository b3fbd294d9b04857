// Fuzz target for the ARP and Neighbor Discovery frames about floating addresses.

import { parseIp } from '../../../src/core/net/ip.ts';
import {
  announcementFrame,
  answerFrame,
  readEchoFrame,
  readNeighborFrame,
} from '../../../src/features/addresses/node/neighbor-frames.ts';
import { addressProbe } from '../../../src/io/linux/address-claims.ts';
import { type FuzzTarget, require } from '../target.ts';

const [OWN, OTHER] = ['02:00:00:00:00:01', '02:00:00:00:00:02'];

/** Target for the reader of underlay frames, and for the answers to these frames. */
export const neighborFrames: FuzzTarget = {
  name: 'neighbor-frames',
  bytesMax: 256,
  seeds: () =>
    ['192.0.2.100', '2001:db8::100']
      .map(parseIp)
      .flatMap((address) => [addressProbe(OTHER, address), announcementFrame(address, OTHER)])
      .map((frame) => Uint8Array.from(frame)),
  run(input) {
    const { reply } = readEchoFrame(input, OWN);
    require(!reply || !readEchoFrame(reply, OWN).reply, 'an echo draws no further echo');
    const { asked, claimed } = readNeighborFrame(input, OWN);
    if (asked !== undefined) {
      const answer = readNeighborFrame(answerFrame(input, OWN), OTHER);
      require(answer.claimed === asked, 'the answer claims the requested address');
    }
    return { kind: `${typeof asked} ${typeof claimed}`, detail: `${asked} ${claimed}` };
  },
};
