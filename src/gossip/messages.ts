import { ByteWriter } from './bytes.ts';
import { FieldReader, NODE_NAME_BYTES_MAX } from './field-reader.ts';
import { decodeMsgpack, type MsgpackInput, writeMsgpack } from './msgpack.ts';
import { addressBytes, type PeerAddress } from './peer-address.ts';

/** First byte of each message (memberlist net.go `messageType`). */
export const MESSAGE_TYPE = {
  ping: 0,
  indirectPing: 1,
  ack: 2,
  suspect: 3,
  alive: 4,
  dead: 5,
  pushPull: 6,
  compound: 7,
  user: 8,
  compress: 9,
  encrypt: 10,
  nack: 11,
  hasCrc: 12,
  error: 13,
  hasLabel: 244,
} as const;

/** Maximum size of a node's metadata (memberlist `MetaMaxSize`). */
export const META_BYTES_MAX = 512;
/** Size of `Vsn`: minimum, maximum and current version of memberlist's protocol, then serf's. */
export const VERSIONS_BYTES = 6;

/** Sender of a ping. The ack goes to this address instead of the packet's source address. */
export interface PingSource extends PeerAddress {
  readonly node: string;
}

/** Direct probe. Any receiver other than `node` ignores it. */
export interface Ping {
  readonly kind: 'ping';
  readonly sequence: number;
  readonly node: string;
  readonly source?: PingSource;
}

/** Request to ping `node` at `target`. The ack or nack carries the same sequence number. */
export interface IndirectPing {
  readonly kind: 'indirectPing';
  readonly sequence: number;
  readonly target: PeerAddress;
  readonly node: string;
  readonly nackWanted: boolean;
  readonly source?: PingSource;
}

export interface Ack {
  readonly kind: 'ack';
  readonly sequence: number;
}

/** Response to an indirect ping whose target did not ack in time (Lifeguard). */
export interface Nack {
  readonly kind: 'nack';
  readonly sequence: number;
}

/** Message that `node` is alive at an address. Only `node` itself increments its incarnation. */
export interface Alive extends PeerAddress {
  readonly kind: 'alive';
  readonly incarnation: number;
  readonly node: string;
  readonly meta: Uint8Array;
  /** Protocol versions: {@link VERSIONS_BYTES} bytes, or fewer from old memberlist releases. */
  readonly versions: Uint8Array;
}

/** Claim of `from` that `node` is suspect or dead. A node that declares itself dead has left. */
export interface SuspectOrDead {
  readonly kind: 'suspect' | 'dead';
  readonly incarnation: number;
  readonly node: string;
  readonly from: string;
}

/** Application message, which is opaque to the membership protocol. */
export interface UserMessage {
  readonly kind: 'user';
  readonly payload: Uint8Array;
}

export type MemberUpdate = Alive | SuspectOrDead;
/** Any memberlist message that a UDP packet can carry. */
export type Message = Ping | IndirectPing | Ack | Nack | MemberUpdate | UserMessage;

/** Reason for dropping a gossip message. Decoders return the reason instead of throwing. */
export type MessageDrop = 'empty' | 'malformed' | 'unknown-type' | 'unexpected-type';

/**
 * Encodes a memberlist message, type byte first. Field names and their alphabetical order match
 * go-msgpack's encoding of memberlist's structs.
 *
 * @throws {RangeError} if the message contains an invalid IP address
 */
export function encodeMessage(message: Message): Uint8Array {
  const writer = new ByteWriter().uint8(MESSAGE_TYPE[message.kind]);
  if (message.kind === 'user') writer.bytes(message.payload);
  else writeMsgpack(writer, messageFields(message));
  return writer.finish();
}

function messageFields(message: Exclude<Message, UserMessage>): MsgpackInput {
  switch (message.kind) {
    case 'ping':
      return { Node: message.node, SeqNo: message.sequence, ...sourceFields(message.source) };
    case 'indirectPing':
      return {
        Nack: message.nackWanted,
        Node: message.node,
        Port: message.target.port,
        SeqNo: message.sequence,
        ...sourceFields(message.source),
        Target: addressBytes(message.target.address),
      };
    case 'ack':
      return { Payload: null, SeqNo: message.sequence };
    case 'nack':
      return { SeqNo: message.sequence };
    case 'alive':
      return {
        Addr: addressBytes(message.address),
        Incarnation: message.incarnation,
        Meta: message.meta,
        Node: message.node,
        Port: message.port,
        Vsn: message.versions,
      };
    default:
      return { From: message.from, Incarnation: message.incarnation, Node: message.node };
  }
}

function sourceFields(source: PingSource | undefined): { [key: string]: MsgpackInput } {
  if (source === undefined) return {};
  const address = addressBytes(source.address);
  return { SourceAddr: address, SourceNode: source.node, SourcePort: source.port };
}

/**
 * Decodes one memberlist message. packet-codec.ts handles compound, compressed and checksummed
 * messages.
 *
 * @param bytes - Message including its type byte. The result's `meta` is a copy, and a user
 *   message's `payload` is a view.
 * @param defaultPort - Port for members listed without a port, as in memberlist protocol 1
 *   (`handleAlive`). Without a default, such messages are malformed.
 * @returns the message, or the reason for dropping it
 */
export function decodeMessage(bytes: Uint8Array, defaultPort = 0): Message | MessageDrop {
  const type = bytes[0];
  if (type === undefined) return 'empty';
  if (type === MESSAGE_TYPE.user) return { kind: 'user', payload: bytes.subarray(1) };
  const decode = DECODERS.get(type);
  if (decode === undefined) return MISPLACED.has(type) ? 'unexpected-type' : 'unknown-type';
  const result = decodeMsgpack(bytes, 1);
  if (!result.ok) return 'malformed';
  const fields = FieldReader.of(result.value);
  const message = fields === undefined ? undefined : decode(fields, defaultPort);
  return message === undefined || fields?.failed === true ? 'malformed' : message;
}

/** Types that are invalid as a single UDP message: TCP-only ones, and wrappers such as compound. */
const MISPLACED: ReadonlySet<number> = new Set([
  MESSAGE_TYPE.pushPull,
  MESSAGE_TYPE.error,
  MESSAGE_TYPE.encrypt,
  MESSAGE_TYPE.hasLabel,
  MESSAGE_TYPE.compound,
  MESSAGE_TYPE.compress,
  MESSAGE_TYPE.hasCrc,
]);

type Decoder = (fields: FieldReader, defaultPort: number) => Message;

const DECODERS: ReadonlyMap<number, Decoder> = new Map([
  [MESSAGE_TYPE.ping, readPing],
  [MESSAGE_TYPE.indirectPing, readIndirectPing],
  [MESSAGE_TYPE.ack, (fields): Message => ({ kind: 'ack', sequence: fields.uint32('SeqNo') })],
  [MESSAGE_TYPE.nack, (fields): Message => ({ kind: 'nack', sequence: fields.uint32('SeqNo') })],
  [MESSAGE_TYPE.suspect, (fields): Message => readSuspectOrDead('suspect', fields)],
  [MESSAGE_TYPE.dead, (fields): Message => readSuspectOrDead('dead', fields)],
  [MESSAGE_TYPE.alive, readAlive],
] as const satisfies readonly (readonly [number, Decoder])[]);

function readPing(fields: FieldReader): Message {
  const source = readSource(fields);
  return {
    kind: 'ping',
    sequence: fields.uint32('SeqNo'),
    node: fields.text('Node', NODE_NAME_BYTES_MAX),
    ...(source && { source }),
  };
}

function readIndirectPing(fields: FieldReader, defaultPort: number): Message {
  const source = readSource(fields);
  return {
    kind: 'indirectPing',
    sequence: fields.uint32('SeqNo'),
    target: { address: fields.address('Target'), port: fields.port('Port', defaultPort) },
    node: fields.text('Node', NODE_NAME_BYTES_MAX),
    nackWanted: fields.flag('Nack'),
    ...(source && { source }),
  };
}

/** Reads a ping's reply address. Old memberlist releases omit it; the packet's source applies. */
function readSource(fields: FieldReader): PingSource | undefined {
  if (!fields.present('SourceAddr') || !fields.present('SourcePort')) return undefined;
  return {
    address: fields.address('SourceAddr'),
    port: fields.port('SourcePort'),
    node: fields.text('SourceNode', NODE_NAME_BYTES_MAX),
  };
}

function readSuspectOrDead(kind: 'suspect' | 'dead', fields: FieldReader): Message {
  return {
    kind,
    incarnation: fields.uint32('Incarnation'),
    node: fields.nodeName('Node'),
    from: fields.text('From', NODE_NAME_BYTES_MAX),
  };
}

function readAlive(fields: FieldReader, defaultPort: number): Message {
  return {
    kind: 'alive',
    incarnation: fields.uint32('Incarnation'),
    node: fields.nodeName('Node'),
    address: fields.address('Addr'),
    port: fields.port('Port', defaultPort),
    meta: fields.bytes('Meta', META_BYTES_MAX),
    versions: fields.bytes('Vsn', VERSIONS_BYTES),
  };
}
