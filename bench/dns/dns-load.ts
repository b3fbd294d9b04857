// Generates DNS load: `node bench/dns/dns-load.ts PORT SECONDS RATE`.
//
// The script sends RATE queries per second for random benchmark names to the server on 127.0.0.1.
// It prints one line of JSON with the number of queries, the number of correct responses, and the
// latencies.
//
// The script sends queries on a fixed schedule and measures each latency from the scheduled time. A
// stalled server therefore still receives the full load. The script busy-polls its sockets on one
// CPU, so that latencies exclude its own wake-up time.
import { parseIpv4 } from '../../src/core/net/address.ts';
import { MessageWriter } from '../../src/dns/message-writer.ts';
import {
  FLAG,
  HEADER_BYTES,
  MESSAGE_BYTES_MAX,
  TYPE,
  UDP_BYTES_MAX,
} from '../../src/dns/protocol.ts';
import { addressOf, check, close, connect, readAt, writeAt } from '../../src/io/linux/ffi.ts';
import { openUdp, socketAddress } from '../../src/io/linux/udp-socket.ts';
import { makeRandom } from '../../test/dataplane/frames.ts';
import { allNames } from './dns-names.ts';

/** Number of UDP sockets that send queries. */
const SOCKETS = 8;
/**
 * Maximum number of queries between two polls of the sockets. The limit applies when the script has
 * fallen behind its schedule.
 */
const BURST_MAX = 32;
/** Timeout for outstanding responses after the last query. */
const LAST_MS = 2_000;
const IDS = 0x1_0000;
const OPT_BYTES = 11;
const ADDRESS_BYTES = 4;

const [port = 0, seconds = 10, rate = 10_000] = process.argv.slice(2).map(Number);
const below = makeRandom(1);
const names = allNames();
const writer = new MessageWriter();
const queries = names.map(({ name }) => {
  writer.begin(0, FLAG.recursionDesired, MESSAGE_BYTES_MAX);
  writer.question(name, TYPE.a);
  writer.edns(UDP_BYTES_MAX, 0);
  return Buffer.from(writer.finish());
});
const addresses = names.map(({ address }) => Buffer.from(address.split('.').map(Number)));

/**
 * UDP socket with the scheduled time and the name index of each pending query, indexed by DNS
 * message ID.
 */
interface Source {
  readonly fd: number;
  readonly dueAtMs: Float64Array;
  readonly nameIndexes: Int32Array;
  nextId: number;
}

const buffer = Buffer.alloc(MESSAGE_BYTES_MAX);
const bufferAt = addressOf(buffer);
const timesMs: number[] = [];
let wrong = 0;
const sources = Array.from({ length: SOCKETS }, open);
const total = seconds * rate;
const startMs = performance.now();
const endMs = startMs + seconds * 1_000 + LAST_MS;
const dueMs = (index: number): number => startMs + (index * 1_000) / rate;
for (let sent = 0, nowMs = startMs; nowMs < endMs; nowMs = performance.now()) {
  const last = Math.min(total, sent + BURST_MAX);
  for (; sent < last && dueMs(sent) <= nowMs; sent += 1) {
    sendQuery(sources[sent % SOCKETS]!, dueMs(sent));
  }
  for (const source of sources) receiveAll(source);
  if (timesMs.length + wrong === total) break;
}
for (const { fd } of sources) close(fd);
timesMs.sort((a, b) => a - b);
const at = (share: number): number => timesMs[Math.floor(share * timesMs.length)] ?? Number.NaN;
const result = { sent: total, right: timesMs.length, wrong, p50Ms: at(0.5), p99Ms: at(0.99) };
console.log(JSON.stringify(result));

function open(): Source {
  const server = parseIpv4('127.0.0.1');
  const fd = openUdp(server, 0);
  const name = socketAddress(server, port);
  check(connect(fd, name, name.length), 'connect', `query port ${port}`);
  const nameIndexes = new Int32Array(IDS).fill(-1);
  return { fd, nextId: 0, dueAtMs: new Float64Array(IDS), nameIndexes };
}

function sendQuery(source: Source, atMs: number): void {
  const id = source.nextId++ % IDS;
  const index = below(names.length);
  const query = queries[index]!;
  query.copy(buffer);
  buffer.writeUInt16BE(id, 0);
  source.nameIndexes[id] = index;
  source.dueAtMs[id] = atMs;
  writeAt(source.fd, bufferAt, query.length); // A failed write counts as a lost query.
}

function receiveAll(source: Source): void {
  for (;;) {
    const length = readAt(source.fd, bufferAt, buffer.length);
    if (length <= 0) return;
    checkResponse(source, buffer.subarray(0, length));
  }
}

/**
 * Checks a response and records its latency. A correct response has exactly one answer record, with
 * the expected address. All measured servers put that address at the same offset.
 */
function checkResponse(source: Source, bytes: Buffer): void {
  const nowMs = performance.now();
  const id = bytes.readUInt16BE(0);
  const index = source.nameIndexes[id]!;
  source.nameIndexes[id] = -1;
  const query = queries[index];
  const questionEnd = query === undefined ? 0 : query.length - OPT_BYTES;
  const answerEnd = questionEnd + 2 + 10 + ADDRESS_BYTES;
  const isRight =
    query !== undefined &&
    bytes.readUInt16BE(6) === 1 &&
    bytes.subarray(HEADER_BYTES, questionEnd).equals(query.subarray(HEADER_BYTES, questionEnd)) &&
    bytes.subarray(answerEnd - ADDRESS_BYTES, answerEnd).equals(addresses[index]!);
  if (isRight) timesMs.push(nowMs - source.dueAtMs[id]!);
  else wrong += 1;
}
