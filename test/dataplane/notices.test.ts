// Tests of notices (commands without a response) on real packet threads.

import { join } from 'node:path';
import { test } from 'tap';
import { macOfIpv4, parseCidr, parseIpv4 } from '../../src/core/net/address.ts';
import type { DataPlaneCommand } from '../../src/dataplane/commands.ts';
import { DataPlane } from '../../src/dataplane/data-plane.ts';
import { systemTables } from '../../src/dataplane/table-files.ts';
import { openSharedPort } from '../../src/io/linux/shared-port.ts';
import { toVni } from '../../src/vxlan/header.ts';
import { seededRandom } from '../support/seed.ts';

const RANDOM = seededRandom();

const LOOPBACK = parseIpv4('127.0.0.1');
const NETWORK: DataPlaneCommand = {
  kind: 'setNetwork',
  vni: toVni(4096),
  subnet: parseCidr('10.0.1.0/24'),
  gateway: parseIpv4('10.0.1.1'),
};

function endpoint(vni: number, text: string): DataPlaneCommand {
  const address = parseIpv4(text);
  return { kind: 'setEndpoint', vni, address, mac: macOfIpv4(address), vtep: LOOPBACK };
}

for (const threads of [1, 2]) {
  test(`${threads} packet threads apply fire-and-forget commands in order, and report rejected commands`, async (t) => {
    const refusals: string[] = [];
    const dataPlane = await DataPlane.start(RANDOM, {
      vtepAddress: LOOPBACK,
      sockets: Array.from({ length: threads }, () => openSharedPort(LOOPBACK, 0, 1)).flat(),
      linkMtuBytes: 1500,
      io: systemTables(join(t.testdir(), 'flows')),
      onPath: () => {},
      onSecureEvent: () => {},
      onPortGone: () => {},
      onNoticeRefused: (message) => void refusals.push(message),
      onFailure: (error) => t.threw(error),
    });
    try {
      void dataPlane.apply([NETWORK]);
      dataPlane.notify([endpoint(4097, '10.0.2.5'), endpoint(4096, '10.0.1.5')]);
      await dataPlane.apply([]);
      t.match(refusals, Array(threads).fill(/VNI 4097 has a network/));
      t.equal(refusals.length, threads);
      t.equal((await dataPlane.status()).endpoints, 1, 'the next command is still applied');
    } finally {
      await dataPlane.close();
    }
    await t.rejects(dataPlane.status(), /has stopped/, 'a late request fails instead of hanging');
  });
}
