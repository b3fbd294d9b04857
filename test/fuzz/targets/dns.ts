// Fuzz targets for DNS queries from clients and for responses from upstream resolvers.
import { Forwarder } from '../../../src/dns/forwarder.ts';
import { readMessage, readRecordData } from '../../../src/dns/message-reader.ts';
import { isName, readName } from '../../../src/dns/name.ts';
import {
  FLAG,
  HEADER_BYTES,
  MESSAGE_BYTES_MAX,
  RCODE,
  UDP_BYTES_MAX,
} from '../../../src/dns/protocol.ts';
import { Responder, type Sender } from '../../../src/dns/responder.ts';
import { ZoneDiffer } from '../../../src/dns/zone-differ.ts';
import { Zones } from '../../../src/dns/zones.ts';
import { endpoint, network, query, seeded, service } from '../../dns/queries.ts';
import { answerOf, UPSTREAM } from '../../dns/upstream-answers.ts';
import { bytesOf, type FuzzTarget, type Outcome, require } from '../target.ts';

const DICTIONARY: readonly Uint8Array[] = [
  ...['\x03web', '\x05tasks', '\x07backend', '\x04weft', '\x05_http', '\x04_tcp', '\x04arpa'].map(
    bytesOf,
  ),
  ...[
    [0xc0, 0x0c],
    [0xc0, 0x00],
    [0xff, 0xff],
    [0, 41, 4, 208],
    [0, 255, 0, 1],
    [0, 33, 0, 1],
  ].map((one) => Uint8Array.from(one)),
];

const BACKEND = network('backend', '10.0.1.0/24 fd00::/64', [
  service('web', {
    vips: '10.0.1.2 fd00::2',
    aliases: ['www'],
    ports: [{ name: 'http', protocol: 'tcp', port: 80 }],
    endpoints: [
      endpoint('web.1.abc', '10.0.1.3 fd00::3'),
      endpoint('web.2.def', '10.0.1.4', false),
    ],
  }),
]);

const SEEDS: readonly Uint8Array[] = [
  query('web', { edns: 1_232 }),
  query('tasks.www.backend.weft', { type: 'aaaa' }),
  query('3.1.0.10.in-addr.arpa', { type: 'ptr' }),
  query('_http._tcp.web', { type: 'srv', edns: 512 }),
  query('nothing.weft', { type: 'any', edns: 4_096 }),
  query('www.example.com'),
];

function makeResponder(): Responder {
  const zones = new Zones();
  for (const change of new ZoneDiffer().set(BACKEND)) zones.apply(change);
  return new Responder(zones, seeded(1));
}

/**
 * Target for the DNS responder. Any response must be well-formed, carry the query's ID, and fit the
 * transport's size limit.
 */
export const queries: FuzzTarget = {
  name: 'dns-queries',
  bytesMax: 600,
  seeds: () => SEEDS,
  dictionary: DICTIONARY,
  run: (input): Outcome => {
    const responder = makeResponder();
    const outcomes = (['udp', 'tcp'] as const).map((transport) => {
      const scope = { kind: 'network', networkId: BACKEND.id } as const;
      const from: Sender = { scope, address: '10.0.1.9', port: 4_000, transport };
      return outcomeOf(responder.react(input, from), input, transport);
    });
    return { kind: outcomes.map(({ kind }) => kind).join(' '), detail: JSON.stringify(outcomes) };
  },
};

function outcomeOf(
  reaction: ReturnType<Responder['react']>,
  input: Uint8Array,
  transport: 'udp' | 'tcp',
): Outcome {
  if (reaction.kind === 'drop') return { kind: reaction.reason, detail: '' };
  if (reaction.kind === 'foreign') return { kind: 'foreign', detail: reaction.query.question.name };
  const { bytes, rcode } = reaction;
  const message = readMessage(bytes);
  require(message !== undefined, 'the response is well-formed');
  require(bytes[0] === input[0] && bytes[1] === input[1], 'the response has the ID of the query');
  require((message.header.flags & FLAG.response) !== 0, 'the response flag is set');
  require(bytes.length <=
    (transport === 'udp' ? UDP_BYTES_MAX : MESSAGE_BYTES_MAX), 'the response fits the size limit');
  return { kind: `${rcode} ${message.answers.length}`, detail: Buffer.from(bytes).toString('hex') };
}

/**
 * Target for the DNS message reader. All record offsets must lie within the message, and a decoded
 * name must be valid.
 */
export const messages: FuzzTarget = {
  name: 'dns-messages',
  bytesMax: 600,
  seeds: () => [...SEEDS, answerOf(query('www.example.com'), { addresses: 3, soa: true })],
  dictionary: DICTIONARY,
  run: (input): Outcome => {
    const name = readName(input, HEADER_BYTES);
    require(name === undefined || name.name === '' || isName(name.name), 'a decoded name is valid');
    const message = readMessage(input);
    if (message === undefined) return { kind: 'unsound', detail: JSON.stringify(name) };
    const records = [...message.answers, ...message.authorities, ...message.additionals];
    for (const { start, ttlAt, dataAt, end } of records) {
      require(start < ttlAt &&
        ttlAt < dataAt &&
        dataAt <= end &&
        end <= input.length, 'record offsets are in order and within the message');
    }
    const data = records.map((record) => readRecordData(input, record));
    const kinds = data.map((one) => one?.kind ?? 'wrong');
    return { kind: kinds.join(' '), detail: JSON.stringify([message, data, name]) };
  },
};

/**
 * Target for upstream responses in the DNS forwarder. Any reply to the client must be well-formed
 * and fit in 512 bytes.
 */
export const upstreams: FuzzTarget = {
  name: 'dns-upstreams',
  bytesMax: 900,
  seeds: () => {
    const asked = forwardQuery(makeForwarder());
    return [
      answerOf(asked, { addresses: 3 }),
      answerOf(asked, { addresses: 40, soa: true }),
      answerOf(asked, { flags: RCODE.nxDomain, soa: true }),
      answerOf(asked, { flags: FLAG.truncated }),
      answerOf(asked, { flags: RCODE.servFail }),
    ];
  },
  dictionary: DICTIONARY,
  run: (input): Outcome => {
    const forwarder = makeForwarder();
    forwardQuery(forwarder);
    const effects = forwarder.received(1, input, 5);
    for (const effect of effects) {
      if (effect.kind !== 'reply') continue;
      require(readMessage(effect.bytes) !== undefined, 'the relayed response is well-formed');
      require(effect.bytes.length <= 512, 'the response fits the size limit');
    }
    const kind = effects.map((effect) => effect.kind).join(' ');
    const detail = effects.map((one) =>
      'bytes' in one ? Buffer.from(one.bytes).toString('hex') : '',
    );
    return { kind, detail: detail.join(' ') };
  },
};

function makeForwarder(): Forwarder<string> {
  const responder = makeResponder();
  const failure: ConstructorParameters<typeof Forwarder>[0]['failure'] = (one, rcode) =>
    responder.failure(one, rcode);
  const forwarder = new Forwarder<string>({ random: seeded(1), failure, count: () => {} });
  forwarder.setUpstreams([UPSTREAM]);
  return forwarder;
}

/**
 * Submits a client query to the forwarder, and returns the query that the forwarder sends upstream.
 */
function forwardQuery(forwarder: Forwarder<string>): Uint8Array {
  const scope = { kind: 'host' } as const;
  const from: Sender = { scope, address: '10.0.1.9', port: 4_000, transport: 'udp' };
  const reaction = makeResponder().react(query('www.example.com'), from);
  require(reaction.kind === 'foreign', 'the name is not a weft name');
  const effects = forwarder.ask({ query: reaction.query, client: 'a', token: 'a' }, 1);
  const send = effects.find((effect) => effect.kind === 'send');
  require(send?.kind === 'send', 'the query is forwarded');
  return send.bytes;
}
