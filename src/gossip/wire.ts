import type { Random } from '../core/capabilities.ts';
import { invariant } from '../core/invariant.ts';
import { ByteWriter } from './bytes.ts';
import { compress } from './compression.ts';
import { checkLabel, labelBytes, labelHeader, withFront } from './label.ts';
import { MESSAGE_TYPE } from './messages.ts';
import { writeMsgpack } from './msgpack.ts';
import {
  type DecodedPacket,
  decodePacket,
  encodeCompound,
  type PacketDrop,
  withChecksum,
} from './packet-codec.ts';
import { StreamReader } from './push-pull.ts';
import {
  type GossipCipher,
  Keyring,
  KeyringError,
  NONCE_BYTES,
  open,
  type SealDrop,
  seal,
  sealedBytes,
} from './sealing.ts';
import { REFUSALS, SEAL_HEADER_BYTES } from './stream-envelope.ts';

/** Bytes that encryption adds to a packet. */
const SEAL_OVERHEAD_BYTES = sealedBytes(1, 0);

export interface WireDeps {
  /** Source of random nonces. */
  readonly random: Random;
  /** Cipher for gossip encryption. Keys cannot be set without a cipher. */
  readonly cipher?: GossipCipher | undefined;
}

/** Wire format options. All nodes of a cluster must use the same label. */
export interface WireOptions {
  /** Cluster label, empty by default. See label.ts. */
  readonly label?: string | undefined;
  /**
   * True (the default) if outgoing messages are compressed. Compressed input is always accepted.
   */
  readonly compression?: boolean | undefined;
  /** Port for members listed without a port, as in protocol 1. Should be this node's own port. */
  readonly defaultPort?: number;
}

/** Encryption mode: memberlist's `GossipVerifyOutgoing` and `GossipVerifyIncoming`. */
export interface KeyUse {
  /** True if outgoing messages are encrypted. */
  readonly seal: boolean;
  /** True if unencrypted incoming messages are refused. */
  readonly strict: boolean;
}

/**
 * Direction of a stream message. Only the request, sent by the node that connects, has a label
 * header.
 */
export type StreamSide = 'request' | 'reply';

/**
 * Maximum number of nonces generated at a time. A call for random bytes costs as much as encrypting
 * a packet.
 */
const NONCES_MAX = 64;

/**
 * Adds and removes the outer layers of packets and streams: compression, checksum, encryption and
 * label. Follows memberlist net.go (`rawSendMsgPacket`, `rawSendMsgStream`, `ingestPacket`,
 * `readStream`). Invalid input yields a drop reason and never throws.
 */
export class Wire {
  readonly #random: Random;
  readonly #cipher: GossipCipher | undefined;
  readonly #compression: boolean;
  readonly #labelHeader: Uint8Array;
  readonly #label: Uint8Array;
  readonly #defaultPort: number;
  /** Random bytes for the next nonces. */
  #nonces: Uint8Array = new Uint8Array();
  #keyring = new Keyring();
  #use: KeyUse = { seal: true, strict: true };

  /** @throws {RangeError} if the label is too long */
  constructor(deps: WireDeps, options: WireOptions = {}) {
    this.#random = deps.random;
    this.#cipher = deps.cipher;
    this.#compression = options.compression ?? true;
    this.#labelHeader = labelHeader(options.label ?? '');
    this.#label = labelBytes(this.#labelHeader);
    this.#defaultPort = options.defaultPort ?? 0;
  }

  /** Current keyring. An empty keyring disables encryption. */
  get keyring(): Keyring {
    return this.#keyring;
  }

  /**
   * Bytes that the label and the current encryption mode add to a packet, excluding the checksum.
   */
  get packetOverheadBytes(): number {
    const sealing = this.#sealingKey() === undefined ? 0 : SEAL_OVERHEAD_BYTES;
    return this.#labelHeader.length + sealing;
  }

  /** Maximum of {@link packetOverheadBytes}, reached when encryption is enabled. */
  get packetOverheadBytesMax(): number {
    return this.#labelHeader.length + SEAL_OVERHEAD_BYTES;
  }

  /**
   * Replaces all keys. To enable encryption in a running cluster, first install the keys on all
   * nodes without `seal` and `strict`. Then enable `seal` everywhere, and finally `strict`.
   *
   * @param keys - Keys, primary key first. An empty list disables encryption.
   * @throws {KeyringError} if a key is invalid; the current keys then stay in use
   */
  setKeys(keys: readonly Uint8Array[], use: KeyUse): void {
    if (keys.length > 0 && this.#cipher === undefined) {
      throw new KeyringError(
        'Cannot use gossip keys: this node has no cipher, expected one in its dependencies',
        { code: 'NO_CIPHER' },
      );
    }
    this.#keyring = new Keyring(keys);
    this.#use = use;
  }

  /**
   * Packs encoded messages into one UDP payload.
   *
   * @param messages - 1 to 255 messages.
   * @param checksum - True if the receiver verifies CRCs (protocol 5 and later).
   * @param compressBytesMin - Minimum packet size for compression.
   */
  sealPacket(messages: readonly Uint8Array[], checksum: boolean, compressBytesMin = 0): Uint8Array {
    let bytes = encodeCompound(messages);
    if (this.#compression && bytes.length >= compressBytesMin)
      bytes = compress(bytes, true) ?? bytes;
    if (checksum) bytes = withChecksum(bytes);
    const key = this.#sealingKey();
    if (key !== undefined) bytes = this.#seal(bytes, key, this.#label);
    return withFront(this.#labelHeader, bytes);
  }

  /** Decodes a UDP payload into messages. Accepts every packet format that memberlist accepts. */
  openPacket(packet: Uint8Array): DecodedPacket {
    // The decoders rely on `slice()` to copy, which a Buffer's `slice()` does not do.
    const bytes = new Uint8Array(packet.buffer, packet.byteOffset, packet.length);
    const start = checkLabel(bytes, this.#labelHeader);
    if (start === 'truncated') return dropped(bytes.length === 0 ? 'empty' : 'bad-label');
    if (typeof start === 'string') return dropped(start);
    let body = bytes.subarray(start);
    if (this.#keyring.primary !== undefined) {
      const opened = this.#open(body, this.#label);
      if (typeof opened !== 'string') body = opened;
      else if (this.#use.strict) return dropped(opened);
    }
    return decodePacket(body, this.#defaultPort);
  }

  /** Compresses, encrypts and labels an encoded stream message, as configured. */
  sealStream(message: Uint8Array, side: StreamSide): Uint8Array {
    let bytes = this.#compression ? compress(message, false) : message;
    const key = this.#sealingKey();
    if (key !== undefined) {
      const header = new Uint8Array(SEAL_HEADER_BYTES);
      header[0] = MESSAGE_TYPE.encrypt;
      new DataView(header.buffer).setUint32(1, sealedBytes(1, bytes.length));
      bytes = withFront(header, this.#seal(bytes, key, withFront(header, this.#label)));
    }
    return side === 'request' ? withFront(this.#labelHeader, bytes) : bytes;
  }

  /**
   * Creates a reader for one stream message.
   *
   * @param side - Direction of the message to read.
   */
  streamReader(side: StreamSide): StreamReader {
    const encrypted = this.#keyring.primary !== undefined;
    return new StreamReader({
      labelHeader: side === 'request' ? this.#labelHeader : undefined,
      open: encrypted
        ? (sealed, header) => this.#open(sealed, withFront(header, this.#label))
        : undefined,
      strict: this.#use.strict,
      defaultPort: this.#defaultPort,
    });
  }

  /** Returns the error response for a dropped stream, or undefined if `reason` gets no response. */
  refusal(reason: string): Uint8Array | undefined {
    const text = REFUSALS.get(reason);
    if (text === undefined) return undefined;
    const writer = new ByteWriter().uint8(MESSAGE_TYPE.error);
    writeMsgpack(writer, { Error: text });
    return this.sealStream(writer.finish(), 'reply');
  }

  #nextNonce(): Uint8Array {
    if (this.#nonces.length < NONCE_BYTES)
      this.#nonces = this.#random.bytes(NONCES_MAX * NONCE_BYTES);
    const nonce = this.#nonces.subarray(0, NONCE_BYTES);
    this.#nonces = this.#nonces.subarray(NONCE_BYTES);
    return nonce;
  }

  #sealingKey(): Uint8Array | undefined {
    return this.#use.seal ? this.#keyring.primary : undefined;
  }

  #seal(bytes: Uint8Array, key: Uint8Array, data: Uint8Array): Uint8Array {
    const cipher = this.#cipher;
    invariant(cipher !== undefined, 'keys are refused without a cipher');
    return seal(bytes, data, { cipher, key, nonce: this.#nextNonce() });
  }

  #open(sealed: Uint8Array, data: Uint8Array): Uint8Array | SealDrop {
    const cipher = this.#cipher;
    if (cipher === undefined) return 'undecryptable';
    return open(sealed, data, { cipher, keys: this.#keyring.keys });
  }
}

function dropped(reason: PacketDrop): DecodedPacket {
  return { messages: [], drops: [reason] };
}
