import { test } from 'tap';
import { parseIp } from '../../../../src/core/net/ip.ts';
import { IPV6_HOP_LIMIT_OFFSET } from '../../../../src/core/net/ipv6-headers.ts';
import { ETHERNET_HEADER_BYTES } from '../../../../src/core/net/packet.ts';
import {
  announcementFrame,
  answerFrame,
  echoRequestFrame,
  macBytes,
  readEchoFrame,
  readNeighborFrame,
} from '../../../../src/features/addresses/node/neighbor-frames.ts';
import { addressProbe } from '../../../../src/io/linux/address-claims.ts';

const [OWN, OTHER] = ['02:00:00:00:00:01', '02:00:00:00:00:02'];

for (const address of ['192.0.2.100', '2001:db8::100'].map(parseIp)) {
  const probe = addressProbe(OTHER, address);

  test(`a probe asks for ${address}, and answers and announcements claim it`, async (t) => {
    t.equal(readNeighborFrame(probe, OWN).asked, address);
    t.equal(readNeighborFrame(probe, OWN).isSearch, false, 'a probe is no client');
    t.not(readNeighborFrame(probe, OWN).claimed, address);
    for (const frame of [answerFrame(probe, OWN), announcementFrame(address, OWN)]) {
      t.equal(readNeighborFrame(frame, OTHER).claimed, address);
      t.equal(readNeighborFrame(frame, OTHER).asked, undefined);
      t.strictSame(readNeighborFrame(frame, OWN), {}, 'a reflected frame is ignored');
    }
  });
}

test('an ARP announcement has the form of RFC 5227', async (t) => {
  const frame = Buffer.from(announcementFrame(parseIp('192.0.2.100'), OWN)).toString('hex');
  const arp = '0001 0800 06 04 0001 020000000001 c0000264 000000000000 c0000264';
  t.equal(frame, `ffffffffffff 020000000001 0806 ${arp}`.replaceAll(' ', ''));
});

test('an advertisement that has passed a router claims nothing', async (t) => {
  const frame = announcementFrame(parseIp('2001:db8::100'), OTHER);
  frame[ETHERNET_HEADER_BYTES + IPV6_HOP_LIMIT_OFFSET] = 254;
  t.equal(readNeighborFrame(frame, OWN).claimed, undefined);
});

test('only the addressed node returns the nonce of an echo request', async (t) => {
  const nonce = Buffer.from('12345678');
  const request = echoRequestFrame(macBytes(OTHER), OWN, nonce);
  t.strictSame(readEchoFrame(request, OWN), {});
  t.strictSame(readEchoFrame(request.subarray(0, 26), OTHER), {});
  t.strictSame(readEchoFrame(readEchoFrame(request, OTHER).reply!, OWN), { nonce });
});
