// Wire format of a PMTU probe, sent to the VXLAN UDP port, big-endian. The first byte distinguishes
// it from VXLAN, whose first byte is 8.
//
// | kind 8 | version 8 | size 16 | sequence 32 | nonce 64 | sent 64 |
//
// A probe is padded with zeros up to `size`. A reply has no padding.

/** Values of the first byte that identify a PMTU probe and a probe reply. */
export const PROBE_KIND = 5;
export const PROBE_REPLY_KIND = 6;
/** Version of the PMTU probe format. Messages with another version are ignored. */
const PROBE_VERSION = 1;
/** Size of a PMTU probe reply and of the smallest probe. A reply is never larger than its probe. */
export const PROBE_HEADER_BYTES = 24;
/** Maximum size of a PMTU probe: the largest UDP payload over IPv4. */
export const PROBE_BYTES_MAX = 65_507;
/** Sequence number of the probes of `weft doctor`, whose arrival the receiver counts. */
export const COUNTED_SEQUENCE = 0xffff_ffff;

export interface PathProbe {
  /** UDP payload length of the probe. A reply echoes the length that the peer received. */
  readonly sizeBytes: number;
  /** 32-bit sequence number of the PMTU probe, counted per peer. */
  readonly sequence: number;
  /** Random 64-bit nonce, which prevents off-path attackers from forging the probe's reply. */
  readonly nonce: bigint;
  /** Send time of the probe on the sender's clock, in microseconds. The reply echoes it. */
  readonly sentUs: bigint;
}

/**
 * Writes a probe as a UDP payload at `offset`, padded to `probe.sizeBytes`.
 *
 * @throws {RangeError} if the size is not in [PROBE_HEADER_BYTES, PROBE_BYTES_MAX]
 */
export function writeProbe(target: DataView, offset: number, probe: PathProbe): void {
  const { sizeBytes, sequence, nonce, sentUs } = probe;
  if (!(sizeBytes >= PROBE_HEADER_BYTES && sizeBytes <= PROBE_BYTES_MAX)) {
    throw new RangeError(
      `Cannot write a path probe of ${sizeBytes} bytes: expected ${PROBE_HEADER_BYTES} to ${PROBE_BYTES_MAX}`,
    );
  }
  target.setUint8(offset, PROBE_KIND);
  target.setUint8(offset + 1, PROBE_VERSION);
  target.setUint16(offset + 2, sizeBytes);
  target.setUint32(offset + 4, sequence);
  target.setBigUint64(offset + 8, nonce);
  target.setBigUint64(offset + 16, sentUs);
  const padding = target.byteOffset + offset + PROBE_HEADER_BYTES;
  new Uint8Array(target.buffer, padding, sizeBytes - PROBE_HEADER_BYTES).fill(0);
}

/** Checks whether [offset, offset + length) holds a whole probe. */
export function isProbe(view: DataView, offset: number, length: number): boolean {
  return isProbeMessage(view, offset, length, PROBE_KIND) && view.getUint16(offset + 2) === length;
}

/** Returns the nonce of the valid probe or reply at `offset`, if it has {@link COUNTED_SEQUENCE}. */
export function countedNonce(view: DataView, offset: number): bigint | undefined {
  if (view.getUint32(offset + 4) !== COUNTED_SEQUENCE) return undefined;
  return view.getBigUint64(offset + 8);
}

/**
 * Turns the probe in [offset, offset + length) into its reply, in place. The reply is the first
 * {@link PROBE_HEADER_BYTES} bytes.
 *
 * @returns the reply's length; 0 for an invalid or truncated probe, which gets no reply
 */
export function answerProbe(view: DataView, offset: number, length: number): number {
  if (!isProbe(view, offset, length)) return 0;
  view.setUint8(offset, PROBE_REPLY_KIND);
  return PROBE_HEADER_BYTES;
}

/** Returns undefined if [offset, offset + length) is not a valid reply. */
export function readProbeReply(
  view: DataView,
  offset: number,
  length: number,
): PathProbe | undefined {
  if (length !== PROBE_HEADER_BYTES) return undefined;
  if (!isProbeMessage(view, offset, length, PROBE_REPLY_KIND)) return undefined;
  return {
    sizeBytes: view.getUint16(offset + 2),
    sequence: view.getUint32(offset + 4),
    nonce: view.getBigUint64(offset + 8),
    sentUs: view.getBigUint64(offset + 16),
  };
}

function isProbeMessage(view: DataView, offset: number, length: number, kind: number): boolean {
  return (
    length >= PROBE_HEADER_BYTES &&
    view.getUint8(offset) === kind &&
    view.getUint8(offset + 1) === PROBE_VERSION
  );
}
