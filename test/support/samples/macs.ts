import type { Mac } from '../../../src/core/net/address.ts';

/** Reads the MAC at `offset`. */
export function readMac(view: DataView, offset: number): Mac {
  return view.getUint16(offset) * 0x1_0000_0000 + view.getUint32(offset + 2);
}

/** Returns the destination and source MACs of the Ethernet frame at the start of `view`. */
export function macsIn(view: DataView): { readonly destinationMac: Mac; readonly sourceMac: Mac } {
  return { destinationMac: readMac(view, 0), sourceMac: readMac(view, 6) };
}

/** Writes `mac` at `offset`. */
export function writeMac(view: DataView, offset: number, mac: Mac): void {
  view.setUint16(offset, Math.floor(mac / 0x1_0000_0000));
  view.setUint32(offset + 2, mac >>> 0);
}
