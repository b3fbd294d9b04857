// Fuzz target for the kernel's network interface messages (rtnetlink(7)).

import { parseLinks } from '../../../src/features/containers/node/link-events.ts';
import { linkMessage } from '../../support/samples/link-message.ts';
import { type FuzzTarget, require } from '../target.ts';

/** Minimum size of a message that describes a link. */
const MESSAGE_BYTES_MIN = 32;

/** Target for the parser of rtnetlink link messages. */
export const linkMessages: FuzzTarget = {
  name: 'link-messages',
  bytesMax: 1_024,
  seeds: () => {
    const up = linkMessage({ name: 'eth0', mac: '02:42:0a:00:01:02', isUp: true }, { others: 2 });
    const down = linkMessage({ name: 'wt0123456789ab', mac: '02:42:0a:00:01:03', isUp: false });
    return [up, down, new Uint8Array(Buffer.concat([up, down, up]))];
  },
  run(input) {
    const links = parseLinks(input);
    require(links.length * MESSAGE_BYTES_MIN <=
      input.length, 'the link count is bounded by the input size');
    for (const { name, mac } of links) {
      require(!name.includes('\0'), 'a name contains no NUL byte');
      require(/^(?:[0-9a-f]{2}(?::[0-9a-f]{2})*)?$/.test(mac), `${mac} is not a MAC address`);
    }
    const named = links.filter(({ name }) => name !== '').length;
    return {
      kind: `${Math.min(links.length, 3)} ${Math.min(named, 3)}`,
      detail: JSON.stringify(links),
    };
  },
};
