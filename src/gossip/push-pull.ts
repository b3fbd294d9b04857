import { ByteWriter } from './bytes.ts';
import { FieldReader } from './field-reader.ts';
import { MEMBER_STATES, type Member, type MemberState } from './member.ts';
import { type Alive, MESSAGE_TYPE, META_BYTES_MAX, VERSIONS_BYTES } from './messages.ts';
import { decodeMsgpack, encodeMsgpack, type MsgpackResult, writeMsgpack } from './msgpack.ts';
import { addressBytes } from './peer-address.ts';
import {
  type EnvelopeDrop,
  openEnvelope,
  PLAIN_STREAM_OPTIONS,
  STREAM_BYTES_MAX,
  type StreamOptions,
} from './stream-envelope.ts';

/** Maximum size of user data over TCP (memberlist `maxPushStateBytes`, `maxUserMsgBytes`). */
export const STATE_BYTES_MAX: number = 20 * 1_024 * 1_024;
const NODES_MAX = 65_536;
/** Maximum size of one struct on a stream. Fits a member with all fields at their limits. */
const STREAM_STRUCT_BYTES_MAX = 4_096;

/** State of one member in a push/pull (memberlist `pushNodeState`). */
export interface PushPullNode extends Omit<Alive, 'kind'> {
  readonly state: MemberState;
}

/** Member list and application state that one node sends in a memberlist push/pull. */
export interface PushPull {
  readonly kind: 'pushPull';
  readonly join: boolean;
  readonly nodes: readonly PushPullNode[];
  /** Application state, which is opaque to the membership protocol. */
  readonly userState: Uint8Array;
}

/** Message on a gossip TCP stream. See {@link StreamReader}. */
export type StreamMessage =
  | PushPull
  | { readonly kind: 'ping'; readonly sequence: number; readonly node: string }
  | { readonly kind: 'ack'; readonly sequence: number }
  | { readonly kind: 'user'; readonly payload: Uint8Array }
  | { readonly kind: 'error'; readonly text: string };

/** Reason for dropping a gossip TCP stream. Each reason has its own counter. */
export type StreamDrop = EnvelopeDrop | 'malformed' | 'unknown-type';

/** Result of {@link StreamReader.push}. 'more' means that the message is still incomplete. */
export type StreamResult =
  | { readonly kind: 'more' }
  | { readonly kind: 'message'; readonly message: StreamMessage }
  | { readonly kind: 'drop'; readonly reason: StreamDrop };

/** Encodes the type byte, `pushPullHeader`, the member states and the application state. */
export function encodePushPull(
  members: Iterable<Member>,
  userState: Uint8Array,
  join: boolean,
): Uint8Array {
  const nodes = [...members];
  const writer = new ByteWriter().uint8(MESSAGE_TYPE.pushPull);
  writeMsgpack(writer, { Join: join, Nodes: nodes.length, UserStateLen: userState.length });
  for (const node of nodes) writer.bytes(encodedNode(node));
  return writer.bytes(userState).finish();
}

/** Members are immutable, so each is encoded only once. */
const ENCODED_NODES = new WeakMap<Member, Uint8Array>();

/** Encodes a member as memberlist's `pushNodeState`. */
function encodedNode(node: Member): Uint8Array {
  const known = ENCODED_NODES.get(node);
  if (known !== undefined) return known;
  const bytes = encodeMsgpack({
    Addr: addressBytes(node.address),
    Incarnation: node.incarnation,
    Meta: node.meta,
    Name: node.name,
    Port: node.port,
    State: MEMBER_STATES.indexOf(node.state),
    Vsn: node.versions,
  });
  ENCODED_NODES.set(node, bytes);
  return bytes;
}

/** Encodes a memberlist user message for TCP: type byte, `userMsgHeader`, and payload. */
export function encodeUserStream(payload: Uint8Array): Uint8Array {
  const writer = new ByteWriter().uint8(MESSAGE_TYPE.user);
  writeMsgpack(writer, { UserMsgLen: payload.length });
  return writer.bytes(payload).finish();
}

/** Settings of a reader. `defaultPort` serves members without a port (memberlist protocol 1). */
export interface StreamReaderOptions extends StreamOptions {
  readonly defaultPort?: number;
}

/**
 * Reads one gossip message from a TCP stream, chunk by chunk. Messages have no length prefix, so
 * the reader tries to decode again after each chunk. The receive buffer is BOUNDED by
 * {@link STREAM_BYTES_MAX}.
 */
export class StreamReader {
  readonly #terms: StreamReaderOptions;
  #bytes = new Uint8Array(4_096);
  #length = 0;
  /** Offset of the next struct. 0 until label, encryption and compression have been removed. */
  #offset = 0;
  /** True if the buffer holds the whole message, as after decryption or decompression. */
  #whole = false;
  #type: number | undefined;
  #header: { join: boolean; nodesLeft: number; userBytes: number } | undefined;
  readonly #nodes: PushPullNode[] = [];

  /** @param terms - Label and encryption that the stream must have. By default neither. */
  constructor(terms: StreamReaderOptions = PLAIN_STREAM_OPTIONS) {
    this.#terms = terms;
  }

  get size(): number {
    return this.#length;
  }

  /** Consumes a chunk. Do not call again once a message is complete or the stream is dropped. */
  push(chunk: Uint8Array): StreamResult {
    if (this.#length + chunk.length > STREAM_BYTES_MAX) return drop('too-large');
    this.#append(chunk);
    if (this.#type === undefined) {
      const opened = openEnvelope(this.#bytes.subarray(0, this.#length), this.#terms);
      if (opened === 'more') return MORE;
      if (typeof opened === 'string') return drop(opened);
      this.#bytes = opened.body as Uint8Array<ArrayBuffer>;
      this.#length = opened.body.length;
      this.#whole = opened.whole;
      this.#type = opened.body[0];
      this.#offset = 1;
    }
    const result = this.#message(this.#type);
    return result.kind === 'more' && this.#whole ? drop('truncated') : result;
  }

  #message(type: number | undefined): StreamResult {
    switch (type) {
      case MESSAGE_TYPE.pushPull:
        return this.#pushPull();
      case MESSAGE_TYPE.user:
        return this.#user();
      case MESSAGE_TYPE.ping:
      case MESSAGE_TYPE.ack:
      case MESSAGE_TYPE.error:
        return this.#small(type);
      default:
        return drop('unknown-type');
    }
  }

  #pushPull(): StreamResult {
    if (this.#header === undefined) {
      const fields = this.#struct();
      if (!(fields instanceof FieldReader)) return fields;
      this.#header = {
        join: fields.flag('Join'),
        nodesLeft: fields.integer('Nodes', NODES_MAX),
        userBytes: fields.integer('UserStateLen', STATE_BYTES_MAX),
      };
      if (fields.failed) return drop('malformed');
    }
    while (this.#header.nodesLeft > 0) {
      const fields = this.#struct();
      if (!(fields instanceof FieldReader)) return fields;
      const node = readNode(fields, this.#terms.defaultPort);
      if (node === undefined) return drop('malformed');
      this.#nodes.push(node);
      this.#header.nodesLeft--;
    }
    const { join, userBytes } = this.#header;
    const userState = this.#rest(userBytes);
    if (userState === undefined) return MORE;
    return message({ kind: 'pushPull', join, nodes: this.#nodes, userState });
  }

  /** Reads memberlist's `userMsgHeader` and the payload that follows it. */
  #user(): StreamResult {
    if (this.#header === undefined) {
      const fields = this.#struct();
      if (!(fields instanceof FieldReader)) return fields;
      const userBytes = fields.integer('UserMsgLen', STATE_BYTES_MAX);
      if (fields.failed) return drop('malformed');
      this.#header = { join: false, nodesLeft: 0, userBytes };
    }
    const payload = this.#rest(this.#header.userBytes);
    return payload === undefined ? MORE : message({ kind: 'user', payload });
  }

  #small(type: number): StreamResult {
    const fields = this.#struct();
    if (!(fields instanceof FieldReader)) return fields;
    const result: StreamMessage =
      type === MESSAGE_TYPE.error
        ? { kind: 'error', text: fields.text('Error', STREAM_STRUCT_BYTES_MAX) }
        : type === MESSAGE_TYPE.ping
          ? { kind: 'ping', sequence: fields.uint32('SeqNo'), node: fields.text('Node', 255) }
          : { kind: 'ack', sequence: fields.uint32('SeqNo') };
    return fields.failed ? drop('malformed') : message(result);
  }

  /** Reads the next struct. Returns 'more' if it is incomplete, or 'drop' if it is malformed. */
  #struct(): FieldReader | StreamResult {
    const end = Math.min(this.#length, this.#offset + STREAM_STRUCT_BYTES_MAX);
    const result: MsgpackResult = decodeMsgpack(this.#bytes.subarray(0, end), this.#offset);
    if (!result.ok) {
      const maybeLater = result.fault === 'truncated' && end === this.#length;
      return maybeLater && end - this.#offset < STREAM_STRUCT_BYTES_MAX ? MORE : drop('malformed');
    }
    this.#offset = result.end;
    return FieldReader.of(result.value) ?? drop('malformed');
  }

  #rest(size: number): Uint8Array | undefined {
    if (this.#length - this.#offset < size) return undefined;
    return this.#bytes.slice(this.#offset, this.#offset + size);
  }

  #append(chunk: Uint8Array): void {
    const length = this.#length + chunk.length;
    if (length > this.#bytes.length) {
      const grown = new Uint8Array(Math.max(length, this.#bytes.length * 2));
      grown.set(this.#bytes.subarray(0, this.#length));
      this.#bytes = grown;
    }
    this.#bytes.set(chunk, this.#length);
    this.#length = length;
  }
}

const MORE: StreamResult = { kind: 'more' };

function drop(reason: StreamDrop): StreamResult {
  return { kind: 'drop', reason };
}

function message(value: StreamMessage): StreamResult {
  return { kind: 'message', message: value };
}

function readNode(fields: FieldReader, defaultPort?: number): PushPullNode | undefined {
  const node: PushPullNode = {
    node: fields.nodeName('Name'),
    address: fields.address('Addr'),
    port: fields.port('Port', defaultPort),
    meta: fields.bytes('Meta', META_BYTES_MAX),
    incarnation: fields.uint32('Incarnation'),
    state: MEMBER_STATES[fields.integer('State', MEMBER_STATES.length - 1)] ?? 'dead',
    versions: fields.bytes('Vsn', VERSIONS_BYTES),
  };
  return fields.failed ? undefined : node;
}
