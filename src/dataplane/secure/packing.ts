// The plaintext of a data message is a VXLAN packet. Its reserved bits, which earlier releases set
// to zero and ignore, negotiate and mark two denser forms:
//
//   | VXLAN flags 8 | packing flags 8 | size 16 | VNI 24 | reserved 8 | frame |
//
// A *bundle* has several small packets back to back, and `size` is the length of each. A
// *superframe* is an unsegmented TCP packet, and `size` is the payload length of its segments.

export const PACKING_FLAGS_OFFSET = 1;
export const PACKING_SIZE_OFFSET = 2;

/** Flags for the forms that the sender accepts in return. Every message repeats them. */
export const ACCEPTS_BUNDLES = 0x01;
export const ACCEPTS_SUPERFRAMES = 0x02;
export const ACCEPTS_ALL: number = ACCEPTS_BUNDLES | ACCEPTS_SUPERFRAMES;
/** Flags for the form of this message. */
export const IS_BUNDLE = 0x10;
export const IS_SUPERFRAME = 0x20;

/** Marks the VXLAN header at `packet` with {@link IS_BUNDLE} or {@link IS_SUPERFRAME}. */
export function writePacking(view: DataView, packet: number, form: number, size: number): void {
  view.setUint8(packet + PACKING_FLAGS_OFFSET, form);
  view.setUint16(packet + PACKING_SIZE_OFFSET, size);
}
