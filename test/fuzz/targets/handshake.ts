// Fuzz target for the handshake messages that any sender can deliver to the VXLAN port of a node
// with encrypted networks.

import { CookieJar } from '../../../src/dataplane/noise/cookie.ts';
import {
  COOKIE_REPLY_BYTES,
  decodeHandshake,
  encodeCookieReply,
  encodeInitiation,
  encodeResponse,
  type HandshakeMessage,
  INITIATION_BYTES,
  MAC_BYTES,
  MESSAGE_COOKIE_REPLY,
  MESSAGE_INITIATION,
  RESPONSE_BYTES,
} from '../../../src/dataplane/noise/handshake-messages.ts';
import { NODE_NOISE_CRYPTO as crypto } from '../../../src/dataplane/secure/noise-crypto.ts';
import { seededRandom } from '../../support/seed.ts';
import { NoiseSim, type SimNode } from '../../support/sim/noise-sim.ts';
import { type FuzzTarget, require } from '../target.ts';

const STRANGER = { address: 0xcb00_7109, port: 4789 };
/**
 * Size of each handshake message type, indexed by the message's first byte. Type 0 does not exist.
 */
const SIZES = [0, INITIATION_BYTES, RESPONSE_BYTES, COOKIE_REPLY_BYTES];

const sim = new NoiseSim(2);
const [node] = sim.nodes as [SimNode, SimNode];
const macs = new CookieJar(
  { crypto, clock: sim.clock, random: seededRandom(1) },
  node.keys.publicKey,
);

function encode(message: HandshakeMessage): Uint8Array {
  switch (message.type) {
    case MESSAGE_INITIATION:
      return encodeInitiation(message.sender, message.noise);
    case MESSAGE_COOKIE_REPLY:
      return encodeCookieReply(message.receiver, message.nonce, message.sealedCookie);
    default:
      return encodeResponse(message.sender, message.receiver, message.noise);
  }
}

/**
 * Serializes the fields of a decoded message, which exclude the three reserved bytes and the MACs.
 */
function fieldsOf(message: HandshakeMessage | undefined): string {
  return JSON.stringify(message, (_, field: unknown) =>
    field instanceof Uint8Array ? Buffer.from(field).toString('hex') : field,
  );
}

/**
 * Target for handshake messages. The target also sends each message with a valid MAC, to reach the
 * code behind the MAC check. Computing that MAC needs only the node's public key.
 */
export const handshakes: FuzzTarget = {
  name: 'handshakes',
  bytesMax: 256,
  dictionary: SIZES.map((_, kind) => Uint8Array.of(kind, 0, 0, 0)),
  seeds: () =>
    SIZES.map((size, kind) => Uint8Array.of(kind, ...new Uint8Array(Math.max(0, size - 1)))),
  run(input) {
    const message = decodeHandshake(input);
    if (message === undefined) return { kind: 'none', detail: '' };
    const detail = fieldsOf(message);
    require(fieldsOf(decodeHandshake(encode(message))) ===
      detail, 'the message survives a round trip');
    const kinds = [receive(input)];
    if (message.type !== MESSAGE_COOKIE_REPLY && input.length > 2 * MAC_BYTES) {
      const signed = Uint8Array.from(input);
      macs.addMacs(signed);
      kinds.push(receive(signed));
    }
    return { kind: kinds.join(), detail: `${detail} ${kinds.join()}` };
  },
};

/**
 * Delivers a message from an unknown sender and returns the drop reasons. A forged message must
 * never start a session.
 */
function receive(bytes: Uint8Array): string {
  sim.advance(1_000); // One message per second keeps the node below its load threshold.
  const effects = node.channels.receive(STRANGER, bytes);
  require(effects.every(
    ({ kind }) => kind === 'drop',
  ), `a forged message must only cause drops, not ${effects.map(({ kind }) => kind).join()}`);
  return effects.map((effect) => (effect.kind === 'drop' ? effect.reason : effect.kind)).join();
}
