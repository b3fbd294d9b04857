// struct virtio_net_hdr (virtio 1.2 section 5.1.6), little-endian:
// | flags 8 | gso_type 8 | hdr_len 16 | gso_size 16 | csum_start 16 | csum_offset 16 |
const NEEDS_CSUM = 1;
const GSO_ECN = 0x80;

/** Values of the `gso_type` field in a virtio-net header. */
export const GSO_NONE = 0;
export const GSO_TCPV4 = 1;
export const GSO_TCPV6 = 4;
export const GSO_UDP_L4 = 5;

/** Parsed virtio-net header of a frame from a TAP. {@link readOffload} reuses the object. */
export class Offload {
  /** True if the transport checksum is partial: its field holds only the pseudo-header sum. */
  needsChecksum = false;
  gsoType: number = GSO_NONE;
  /** Payload length of each GSO segment, in bytes. */
  gsoBytes = 0;
  /** Offset in the frame at which checksumming starts. */
  checksumStart = 0;
  /** Offset of the checksum field from `checksumStart`. */
  checksumOffset = 0;

  /** Marks the frame as needing neither checksum completion nor segmentation. */
  clear(): void {
    this.needsChecksum = false;
    this.gsoType = GSO_NONE;
    this.gsoBytes = 0;
  }
}

export function readOffload(view: DataView, offset: number, offload: Offload): void {
  offload.needsChecksum = (view.getUint8(offset) & NEEDS_CSUM) !== 0;
  offload.gsoType = view.getUint8(offset + 1) & ~GSO_ECN;
  offload.gsoBytes = view.getUint16(offset + 4, true);
  offload.checksumStart = view.getUint16(offset + 6, true);
  offload.checksumOffset = view.getUint16(offset + 8, true);
}

/**
 * Moves the virtio-net header at `offset` over the first `bytes` of its frame, and so removes those
 * bytes. `bytes` must be at least the header's size.
 */
export function moveHeaderForward(view: DataView, offset: number, bytes: number): void {
  const moved = offset + bytes;
  const headerBytes = view.getUint16(offset + 2, true);
  const checksumStart = view.getUint16(offset + 6, true);
  view.setUint16(moved, view.getUint16(offset));
  view.setUint16(moved + 2, Math.max(0, headerBytes - bytes), true);
  view.setUint16(moved + 4, view.getUint16(offset + 4));
  view.setUint16(moved + 6, Math.max(0, checksumStart - bytes), true);
  view.setUint16(moved + 8, view.getUint16(offset + 8));
}

/** Writes a header without offloads. The receiving kernel verifies the frame's checksums. */
export function writePlain(view: DataView, offset: number): void {
  view.setUint32(offset, 0);
  view.setUint32(offset + 4, 0);
  view.setUint16(offset + 8, 0);
}

/** Writes a virtio-net header for a single frame with a partial checksum (NEEDS_CSUM). */
export function writeNeedsChecksum(
  view: DataView,
  offset: number,
  checksumStart: number,
  checksumOffset: number,
): void {
  writePlain(view, offset);
  view.setUint8(offset, NEEDS_CSUM);
  view.setUint16(offset + 6, checksumStart, true);
  view.setUint16(offset + 8, checksumOffset, true);
}

/** Fields of the virtio-net header of a superframe: a GSO packet with several segments. */
export interface Superframe {
  /** GSO type: {@link GSO_TCPV4}, {@link GSO_TCPV6} or {@link GSO_UDP_L4}. */
  readonly gsoType: number;
  /** Total length of the Ethernet, IP and transport headers. */
  readonly headerBytes: number;
  /** Payload length of each segment except the last. */
  readonly gsoBytes: number;
  /** Offset of the transport header in the frame, and offset of the checksum in that header. */
  readonly checksumStart: number;
  readonly checksumOffset: number;
}

/** Writes the header of a superframe whose checksum field holds the pseudo-header sum. */
export function writeSuperframe(view: DataView, offset: number, superframe: Superframe): void {
  view.setUint8(offset, NEEDS_CSUM);
  view.setUint8(offset + 1, superframe.gsoType);
  view.setUint16(offset + 2, superframe.headerBytes, true);
  view.setUint16(offset + 4, superframe.gsoBytes, true);
  view.setUint16(offset + 6, superframe.checksumStart, true);
  view.setUint16(offset + 8, superframe.checksumOffset, true);
}
