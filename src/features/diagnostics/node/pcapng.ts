/**
 * Writer for little-endian pcapng (draft-ietf-opsawg-pcapng): one section, its interfaces, their
 * packets, and final statistics. Timestamps are in microseconds. The link type is Ethernet.
 */

// pcapng block types (section 11.1 of the draft) and option codes (sections 3.5, 4.1 to 4.6).
const SECTION_HEADER = 0x0a0d_0d0a;
const INTERFACE_DESCRIPTION = 1;
const INTERFACE_STATISTICS = 5;
const ENHANCED_PACKET = 6;
const BYTE_ORDER_MAGIC = 0x1a2b_3c4d;
const LINKTYPE_ETHERNET = 1;
const OPTION_END = 0;
const OPTION_COMMENT = 1;
const SHB_OS = 3;
const SHB_USERAPPL = 4;
const IF_NAME = 2;
const IF_DESCRIPTION = 3;
const IF_TSRESOL = 9;
const EPB_FLAGS = 2;
const EPB_DROPCOUNT = 4;
const ISB_IFRECV = 4;
const ISB_IFDROP = 5;
/** Value of `if_tsresol` for timestamps in units of 10^-6 s. */
const MICROSECONDS = 6;

const WORD = 0x1_0000_0000;
const FIRST_BUFFER_BYTES = 64 * 1024;
/** Maximum length of a text. An option has at most 65,535 bytes, and a character up to three. */
const TEXT_CHARS_MAX = 16_384;
const ENCODER = new TextEncoder();

export interface PcapngInterface {
  readonly name: string;
  readonly description: string;
  /** Maximum number of bytes kept of each packet. */
  readonly snaplen: number;
}

export interface PcapngPacket {
  /** Index of the packet's interface, in the order in which the interfaces were written. */
  readonly interfaceId: number;
  /** Capture time, in microseconds since the Unix epoch. */
  readonly timeUs: number;
  /** Direction of the packet: 1 for inbound, 2 for outbound. */
  readonly direction: number;
  /** Captured bytes of the packet, truncated to the snapshot length. */
  readonly bytes: Uint8Array;
  readonly originalBytes: number;
  /** Number of packets dropped since the previous captured packet. */
  readonly lost: number;
  readonly comment?: string | undefined;
}

export interface PcapngStatistics {
  readonly interfaceId: number;
  /** Time of the statistics, in microseconds since the Unix epoch. */
  readonly timeUs: number;
  /** Number of packets seen, including the dropped packets. */
  readonly received: number;
  readonly dropped: number;
  readonly comments?: readonly string[];
}

/** Encoder that buffers pcapng blocks until the caller takes them. */
export class PcapngWriter {
  #bytes = new Uint8Array(FIRST_BUFFER_BYTES);
  #view = new DataView(this.#bytes.buffer);
  #length = 0;
  #blockStart = 0;

  /** Number of buffered bytes that {@link take} would return. */
  get length(): number {
    return this.#length;
  }

  /** Returns all blocks written since the last call, and empties the buffer. */
  take(): Uint8Array<ArrayBuffer> {
    const taken = this.#bytes.slice(0, this.#length);
    this.#length = 0;
    return taken;
  }

  /** Writes the first block. Its section has no length, because the output is a stream. */
  section(application: string, os: string, comments: readonly string[] = []): void {
    this.#begin(SECTION_HEADER);
    this.#uint32(BYTE_ORDER_MAGIC);
    this.#uint16(1); // The pcapng format version is 1.0.
    this.#uint16(0);
    this.#uint32(0xffff_ffff);
    this.#uint32(0xffff_ffff);
    for (const comment of comments) this.#textOption(OPTION_COMMENT, comment);
    this.#textOption(SHB_OS, os);
    this.#textOption(SHB_USERAPPL, application);
    this.#endOptions();
    this.#end();
  }

  /** Writes an Interface Description Block, which must precede the interface's packets. */
  interface({ name, description, snaplen }: PcapngInterface): void {
    this.#begin(INTERFACE_DESCRIPTION);
    this.#uint16(LINKTYPE_ETHERNET);
    this.#uint16(0);
    this.#uint32(snaplen);
    this.#textOption(IF_NAME, name);
    this.#textOption(IF_DESCRIPTION, description);
    this.#option(IF_TSRESOL, Uint8Array.of(MICROSECONDS));
    this.#endOptions();
    this.#end();
  }

  packet(packet: PcapngPacket): void {
    const { interfaceId, timeUs, direction, bytes, originalBytes, lost, comment } = packet;
    this.#begin(ENHANCED_PACKET);
    this.#uint32(interfaceId);
    this.#time(timeUs);
    this.#uint32(bytes.length);
    this.#uint32(originalBytes);
    this.#padded(bytes);
    this.#uint16(EPB_FLAGS);
    this.#uint16(4);
    this.#uint32(direction);
    if (comment) this.#textOption(OPTION_COMMENT, comment);
    if (lost > 0) this.#countOption(EPB_DROPCOUNT, lost);
    this.#endOptions();
    this.#end();
  }

  statistics({ interfaceId, timeUs, received, dropped, comments = [] }: PcapngStatistics): void {
    this.#begin(INTERFACE_STATISTICS);
    this.#uint32(interfaceId);
    this.#time(timeUs);
    for (const comment of comments) this.#textOption(OPTION_COMMENT, comment);
    this.#countOption(ISB_IFRECV, received);
    this.#countOption(ISB_IFDROP, dropped);
    this.#endOptions();
    this.#end();
  }

  #begin(type: number): void {
    this.#blockStart = this.#length;
    this.#uint32(type);
    this.#uint32(0); // `#end` later fills in this pcapng block length.
  }

  #end(): void {
    const bytes = this.#length + 4 - this.#blockStart;
    this.#uint32(bytes);
    this.#view.setUint32(this.#blockStart + 4, bytes, true);
  }

  #option(code: number, value: Uint8Array): void {
    this.#uint16(code);
    this.#uint16(value.length);
    this.#padded(value);
  }

  #textOption(code: number, text: string): void {
    this.#option(code, ENCODER.encode(text.slice(0, TEXT_CHARS_MAX)));
  }

  #countOption(code: number, count: number): void {
    this.#uint16(code);
    this.#uint16(8);
    this.#uint32(count % WORD);
    this.#uint32(Math.floor(count / WORD));
  }

  #endOptions(): void {
    this.#uint16(OPTION_END);
    this.#uint16(0);
  }

  /** Writes a timestamp. pcapng puts the high word first, regardless of byte order. */
  #time(timeUs: number): void {
    const whole = Math.floor(timeUs);
    this.#uint32(Math.floor(whole / WORD));
    this.#uint32(whole % WORD);
  }

  #uint16(value: number): void {
    this.#reserve(2);
    this.#view.setUint16(this.#length, value, true);
    this.#length += 2;
  }

  #uint32(value: number): void {
    this.#reserve(4);
    this.#view.setUint32(this.#length, value, true);
    this.#length += 4;
  }

  /** Writes bytes, padded with zeros to a multiple of four. */
  #padded(bytes: Uint8Array): void {
    const padded = (bytes.length + 3) & ~3;
    this.#reserve(padded);
    this.#bytes.set(bytes, this.#length);
    this.#bytes.fill(0, this.#length + bytes.length, this.#length + padded);
    this.#length += padded;
  }

  #reserve(bytes: number): void {
    const needed = this.#length + bytes;
    if (needed <= this.#bytes.length) return;
    const larger = new Uint8Array(Math.max(needed, 2 * this.#bytes.length));
    larger.set(this.#bytes.subarray(0, this.#length));
    this.#bytes = larger;
    this.#view = new DataView(larger.buffer);
  }
}
