// Tests the leader's check of a name, with all servers in a network namespace of the test.
import { createSocket } from 'node:dgram';
import { getServers } from 'node:dns';
import { once } from 'node:events';
import { createServer, type RequestListener } from 'node:http';
import { createServer as createTlsServer } from 'node:https';
import { type Test, test } from 'tap';
import { readQuestion } from '../../../../src/dns/message-reader.ts';
import { MessageWriter, type RecordContent } from '../../../../src/dns/message-writer.ts';
import { FLAG, HEADER_BYTES, TYPE, UDP_BYTES_DEFAULT } from '../../../../src/dns/protocol.ts';
import { checkName } from '../../../../src/features/http/acme/name-check.ts';
import { siteCertificate } from '../../../support/http/site-certificates.ts';
import { canMakeLab } from '../../../support/lab/lab.ts';
import { enterNewNetns } from '../../../support/lab/own-netns.ts';

const PROXY = '127.0.1.1';
const OTHER = '127.0.1.2';
const CDN = '127.0.1.3';
const CLOSED = '127.0.1.4';
const ZONE = '127.0.1.5';

/** Serves records, whose keys are as `a shop.test`. */
async function serveDns(t: Test, address: string, records: Record<string, readonly string[]>) {
  const socket = createSocket(address.includes(':') ? 'udp6' : 'udp4', (query, from) => {
    const { name, type } = readQuestion(query, HEADER_BYTES)!.question;
    const kind = Object.entries(TYPE).find(([, number]) => number === type)?.[0];
    const writer = new MessageWriter();
    writer.begin(query.readUInt16BE(), FLAG.response, UDP_BYTES_DEFAULT);
    writer.question(name, type);
    for (const value of records[`${kind} ${name}`] ?? []) {
      const content: RecordContent =
        kind === 'a'
          ? { kind: 'bytes', bytes: Uint8Array.from(value.split('.'), Number) }
          : { kind: 'name', name: value };
      writer.record('answer', { name, type, ttl: 3_600, content });
    }
    socket.send(writer.finish(), from.port, from.address);
  });
  t.teardown(() => socket.close());
  await once(socket.bind(53, address), 'listening');
}

test('a check sees a name as a CA does', { skip: !canMakeLab() && 'needs root' }, async (t) => {
  const { certificate: cert, key } = await siteCertificate(['unrelated.test']);
  const shell = await enterNewNetns(t);
  const [resolver = ''] = getServers();
  await shell(`ip link set lo up; ip address replace ${resolver} dev lo`);
  await serveDns(t, resolver, {
    'a proxy.test': [PROXY],
    'a other.test': [OTHER],
    'a closed.test': [CLOSED],
    'a both.test': [OTHER, PROXY],
    'a partly.test': [CLOSED, PROXY],
    'a cdn.test': [CDN],
    'ns zone.test': ['ns.test'],
    'a ns.test': [ZONE],
    'a www.zone.test': [OTHER],
    'a alias.zone.test': [OTHER],
    'ns walled.test': ['closed.test'],
    'a walled.test': [PROXY],
  });
  await serveDns(t, ZONE, { 'a www.zone.test': [PROXY], 'cname alias.zone.test': ['proxy.test'] });
  const serve = async (address: string, port: 80 | 443, listener: RequestListener) => {
    const server = port === 80 ? createServer(listener) : createTlsServer({ cert, key }, listener);
    t.teardown(() => server.close().closeAllConnections());
    await once(server.listen(port, address), 'listening');
  };
  const challenge: RequestListener = ({ url = '' }, response) =>
    response.end(`${url.replace('/.well-known/acme-challenge/', '')}.print`);
  let other: RequestListener = (_, response) => response.writeHead(404).end();
  let origin = 'https://cdn.test';
  await serve(PROXY, 80, challenge);
  await serve(OTHER, 80, (request, response) => other(request, response));
  await serve(CDN, 443, challenge);
  await serve(CDN, 80, ({ url }, response) =>
    response.writeHead(301, { location: origin + url }).end(),
  );

  for (const [host, addresses, answer, title] of [
    ['proxy.test', [PROXY], 'cluster', 'a proxy'],
    ['other.test', [OTHER], 'other', 'another server'],
    ['closed.test', [CLOSED], 'none', 'a closed port'],
    ['unknown.test', [], 'none', 'no record'],
    ['both.test', [PROXY, OTHER], 'other', 'a forgotten record'],
    ['partly.test', [PROXY, CLOSED], 'cluster', 'an address that the leader cannot reach'],
    ['cdn.test', [CDN], 'cluster', 'a redirect to HTTPS, with any certificate'],
    ['www.zone.test', [PROXY], 'cluster', 'a resolver that has kept the old record'],
    ['alias.zone.test', [PROXY], 'cluster', 'a new CNAME'],
    ['walled.test', [PROXY], 'cluster', "a firewall before the zone's server"],
  ] as const) {
    t.same(await checkName(host, 'print'), { addresses, answer }, title);
  }
  t.has(await checkName('proxy.test', 'foreign'), { answer: 'other' }, 'another cluster');

  for (const [target, answer] of Object.entries({
    'http://proxy.test': 'cluster',
    'http://cdn.test': 'other',
    'http://proxy.test/admin': 'other',
    'http://proxy.test:81': 'other',
    'ftp://proxy.test': 'other',
  })) {
    origin = target;
    t.has(await checkName('cdn.test', 'print'), { answer }, `a redirect to ${target}`);
  }
  other = (_, response) => response.write('x'.repeat(1_000));
  t.has(await checkName('other.test', 'print'), { answer: 'other' }, 'an endless page');
  other = (_, response) => response.write('x');
  t.has(await checkName('other.test', 'print'), { answer: 'none' }, 'a page that stalls');
});
