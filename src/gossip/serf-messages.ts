import { ByteWriter, utf8Text } from './bytes.ts';
import { FieldReader, NODE_NAME_BYTES_MAX } from './field-reader.ts';
import { decodeMsgpack, type MsgpackInput, type MsgpackValue, writeMsgpack } from './msgpack.ts';
import { STATE_BYTES_MAX } from './push-pull.ts';

/** First byte of serf's messages and push/pull state (serf messages.go `messageType`). */
const SERF_TYPE = {
  leave: 0,
  join: 1,
  pushPull: 2,
  userEvent: 3,
  query: 4,
  queryResponse: 5,
  conflictResponse: 6,
  keyRequest: 7,
  keyResponse: 8,
  relay: 9,
} as const;

/** Query flag that forbids rebroadcasting (serf `queryFlagNoBroadcast`). */
const QUERY_NO_BROADCAST = 2;

/** serf's 64-bit clock wraps. This one saturates, so it stays monotonic and exact for any input. */
export const LAMPORT_TIME_MAX: number = Number.MAX_SAFE_INTEGER;

/** Announcement that `node` joins or leaves. Another node may send the leave (force-leave). */
export interface Intent {
  readonly kind: 'join' | 'leave';
  readonly time: number;
  readonly node: string;
}

/** Custom serf event. Its time comes from serf's Lamport clock for events. */
export interface UserEvent {
  readonly kind: 'event';
  readonly time: number;
  readonly name: Uint8Array;
  readonly payload: Uint8Array;
}

/** Serf query to all members. Its time comes from serf's Lamport clock for queries. */
export interface Query {
  readonly kind: 'query';
  readonly time: number;
  /** Random ID of the serf query, chosen by the node that sent it first. */
  readonly id: number;
  readonly broadcast: boolean;
}

/** Serf messages that weft handles. weft sends no queries and has no event handlers. */
export type SerfMessage = Intent | UserEvent | Query;

/** Reason for a drop. 'ignored' covers responses, key requests and relays, unused by weft. */
export type SerfDrop = 'malformed' | 'ignored' | 'unknown';

/** Serf's state in a push/pull (`messagePushPull`), without the list of recent events. */
export interface SerfState {
  /** Next unused time of the clock for intents, like `eventTime` and `queryTime` for theirs. */
  readonly time: number;
  /** Lamport time of the latest intent about each member, or 0 if there was none. */
  readonly statusTimes: ReadonlyMap<string, number>;
  readonly left: readonly string[];
  readonly eventTime: number;
  readonly queryTime: number;
}

/** Application state in a push/pull: serf's state, plus weft's if the sender runs weft. */
export interface UserState {
  readonly serf: SerfState;
  /** Encoded root hash of the sender's endpoint table. */
  readonly weft: Uint8Array | undefined;
}

/** Encodes a serf join or leave intent as the payload of a memberlist `user` message. */
export function encodeIntent({ kind, time, node }: Intent): Uint8Array {
  const writer = new ByteWriter().uint8(SERF_TYPE[kind]);
  const fields = { LTime: time, Node: node };
  writeMsgpack(writer, kind === 'join' ? fields : { ...fields, Prune: false });
  return writer.finish();
}

/** Decodes the payload of a memberlist `user` message. The result shares no memory with it. */
export function decodeSerfMessage(payload: Uint8Array): SerfMessage | SerfDrop {
  const type = payload[0];
  switch (type) {
    case SERF_TYPE.leave:
    case SERF_TYPE.join:
    case SERF_TYPE.userEvent:
    case SERF_TYPE.query: {
      const result = decodeMsgpack(payload, 1);
      const fields = result.ok ? FieldReader.of(result.value) : undefined;
      const message = fields && readMessage(type, fields);
      return message === undefined || fields?.failed === true ? 'malformed' : message;
    }
    case SERF_TYPE.queryResponse:
    case SERF_TYPE.conflictResponse:
    case SERF_TYPE.keyRequest:
    case SERF_TYPE.keyResponse:
    case SERF_TYPE.relay:
      return 'ignored';
    default:
      return 'unknown';
  }
}

/** Encodes the state in serf's format. weft's state is an extra field, which serf skips. */
export function encodeUserState({ serf, weft }: UserState): Uint8Array {
  const fields: [string, MsgpackInput][] = [
    ['EventLTime', serf.eventTime],
    ['Events', []],
    ['LTime', serf.time],
    ['LeftMembers', serf.left],
    ['QueryLTime', serf.queryTime],
    ['StatusLTimes', serf.statusTimes],
  ];
  if (weft !== undefined) fields.push(['Weft', weft]);
  const writer = new ByteWriter().uint8(SERF_TYPE.pushPull);
  writeMsgpack(writer, new Map(fields));
  return writer.finish();
}

/** Returns 'empty' for a plain memberlist node, and 'foreign' for neither serf nor weft. */
export function decodeUserState(
  userState: Uint8Array,
): UserState | 'empty' | 'foreign' | 'malformed' {
  if (userState.length === 0) return 'empty';
  if (userState[0] !== SERF_TYPE.pushPull) return 'foreign';
  const result = decodeMsgpack(userState, 1);
  const fields = result.ok ? FieldReader.of(result.value) : undefined;
  if (fields === undefined) return 'malformed';
  const statusTimes = readTimes(fields.map('StatusLTimes'));
  const left = readNames(fields.array('LeftMembers'));
  const serf = {
    time: lamportTime(fields, 'LTime'),
    eventTime: lamportTime(fields, 'EventLTime'),
    queryTime: lamportTime(fields, 'QueryLTime'),
  };
  const weft = fields.present('Weft') ? fields.bytes('Weft', STATE_BYTES_MAX) : undefined;
  if (fields.failed || statusTimes === undefined || left === undefined) return 'malformed';
  return { serf: { ...serf, statusTimes, left }, weft };
}

/** Lamport clock that stays ahead of every time it has witnessed (serf lamport.go). */
export class LamportClock {
  // Starts at 1, because serf uses 0 for a member without any intent (serf.go `Create`).
  #time = 1;

  /** Lamport time for the next message. */
  get time(): number {
    return this.#time;
  }

  increment(): number {
    this.#time = Math.min(this.#time + 1, LAMPORT_TIME_MAX);
    return this.#time;
  }

  /** Advances past a received time, which is an integer in [0, {@link LAMPORT_TIME_MAX}]. */
  witness(time: number): void {
    if (time >= this.#time) this.#time = Math.min(time + 1, LAMPORT_TIME_MAX);
  }
}

function readMessage(type: number, fields: FieldReader): SerfMessage {
  const time = lamportTime(fields, 'LTime');
  switch (type) {
    case SERF_TYPE.userEvent: {
      const name = fields.bytes('Name', STATE_BYTES_MAX);
      return { kind: 'event', time, name, payload: fields.bytes('Payload', STATE_BYTES_MAX) };
    }
    case SERF_TYPE.query: {
      const broadcast = (fields.uint32('Flags') & QUERY_NO_BROADCAST) === 0;
      return { kind: 'query', time, id: fields.uint32('ID'), broadcast };
    }
    default: {
      const kind = type === SERF_TYPE.join ? 'join' : 'leave';
      return { kind, time, node: fields.nodeName('Node') };
    }
  }
}

function lamportTime(fields: FieldReader, name: string): number {
  return fields.integer(name, LAMPORT_TIME_MAX);
}

function readTimes(
  values: ReadonlyMap<string, MsgpackValue>,
): ReadonlyMap<string, number> | undefined {
  const times = new Map<string, number>();
  for (const [name, time] of values) {
    if (typeof time !== 'number' || !Number.isSafeInteger(time) || time < 0) return undefined;
    if (!isNodeName(name)) return undefined;
    times.set(name, time);
  }
  return times;
}

function readNames(values: readonly MsgpackValue[]): string[] | undefined {
  const names: string[] = [];
  for (const value of values) {
    const valid = value instanceof Uint8Array && value.length <= NODE_NAME_BYTES_MAX;
    const name = valid ? utf8Text(value) : undefined;
    if (!name) return undefined;
    names.push(name);
  }
  return names;
}

/** Counts characters, not bytes, which is harmless: a name that is too long matches no member. */
function isNodeName(name: string): boolean {
  return name !== '' && name.length <= NODE_NAME_BYTES_MAX;
}
