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

const SEAL_OVERHEAD_BYTES = sealedBytes(1, 0);

export interface WireDeps {
  readonly random: Random;
  /** Cipher for gossip encryption. Without a cipher, setting gossip keys fails. */
  readonly cipher?: GossipCipher | undefined;
}

/** Options of gossip's wire format. All nodes of a cluster must use the same cluster label. */
export interface WireOptions {
  /** Cluster label that prefixes every gossip packet, empty by default. See label.ts. */
  readonly label?: string | undefined;
  /** True (the default) to compress outgoing messages. Compressed input is always accepted. */
  readonly compression?: boolean | undefined;
  /** Port of members announced without one (memberlist protocol 1). Should be this node's port. */
  readonly defaultPort?: number;
}

/** Encryption mode: memberlist's `GossipVerifyOutgoing` and `GossipVerifyIncoming`. */
export interface KeyUse {
  /** True if outgoing gossip messages are encrypted. */
  readonly seal: boolean;
  /** True if unencrypted incoming gossip messages are refused. */
  readonly strict: boolean;
}

/** Direction of a message over TCP. Only the request carries the cluster label. */
export type StreamSide = 'request' | 'reply';

/** Number of nonces per batch. One call for random bytes costs as much as encrypting a packet. */
const NONCES_MAX = 64;

/**
 * Adds and removes the outer layers of gossip packets and TCP streams: compression, checksum,
 * encryption and cluster label. Follows memberlist net.go (`rawSendMsgPacket`, `rawSendMsgStream`,
 * `ingestPacket`, `readStream`). Invalid input yields a drop reason and never throws.
 */
export class Wire {
  readonly #random: Random;
  readonly #cipher: GossipCipher | undefined;
  readonly #compression: boolean;
  readonly #labelHeader: Uint8Array;
  readonly #label: Uint8Array;
  readonly #defaultPort: number;
  /** Pregenerated random bytes for the next AES-GCM nonces. */
  #nonces: Uint8Array = new Uint8Array();
  #keyring = new Keyring();
  #use: KeyUse = { seal: true, strict: true };

  /** @throws {RangeError} if the gossip cluster label is too long */
  constructor(deps: WireDeps, options: WireOptions = {}) {
    this.#random = deps.random;
    this.#cipher = deps.cipher;
    this.#compression = options.compression ?? true;
    this.#labelHeader = labelHeader(options.label ?? '');
    this.#label = labelBytes(this.#labelHeader);
    this.#defaultPort = options.defaultPort ?? 0;
  }

  /** Current gossip keyring. An empty keyring disables encryption. */
  get keyring(): Keyring {
    return this.#keyring;
  }

  /** Bytes that the label and, if enabled, encryption add to a packet. Excludes the checksum. */
  get packetOverheadBytes(): number {
    const sealing = this.#sealingKey() === undefined ? 0 : SEAL_OVERHEAD_BYTES;
    return this.#labelHeader.length + sealing;
  }

  /** Maximum number of bytes that the cluster label and encryption add to a gossip packet. */
  get packetOverheadBytesMax(): number {
    return this.#labelHeader.length + SEAL_OVERHEAD_BYTES;
  }

  /**
   * Replaces all gossip encryption keys. To enable encryption in a running cluster, first install
   * the keys on all nodes. Then encrypt outgoing messages everywhere (`seal`), and finally refuse
   * plaintext (`strict`).
   *
   * @param keys - Keys, primary key first. An empty list disables encryption.
   * @throws {KeyringError} if a key is invalid; the current keys then stay in use
   */
  setKeys(keys: readonly Uint8Array[], use: KeyUse): void {
    if (keys.length > 0 && this.#cipher === undefined) {
      throw new KeyringError(
        { code: 'NO_CIPHER' },
        'Cannot use gossip keys: this node has no cipher, expected one in its dependencies',
      );
    }
    this.#keyring = new Keyring(keys);
    this.#use = use;
  }

  /**
   * Packs encoded gossip messages into one UDP payload, with compression, encryption and cluster
   * label as configured.
   *
   * @param messages - 1 to 255 messages.
   * @param checksum - True if the receiver verifies CRCs (memberlist protocol 5 and later).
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
    // The decoders expect `slice()` to copy, and a Buffer's `slice()` does not.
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

  /** Applies compression, encryption and the label to a message for TCP, as configured. */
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

  /** Creates a reader for one message on a TCP stream. */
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

  /** Returns the error message for a peer whose stream was refused, if that reason gets one. */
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
