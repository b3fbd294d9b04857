import type {
  RecordedPacket,
  Recording,
} from '../../../../src/features/diagnostics/recorder/recording.ts';

export function packetAt(timeUs: number, changes: Partial<RecordedPacket> = {}): RecordedPacket {
  const frame = { frameBytes: 60, headers: Buffer.alloc(14).toString('base64') };
  const place = { network: 'app', side: 'tasks', isAnswer: false };
  return { timeUs, ...place, ...frame, comment: '', omitted: 0, ...changes };
}

export function recordingOf(
  packets: Recording['packets'],
  head: Partial<Recording['head']> = {},
): Recording {
  return { head: { fromUs: 0, toUs: 9e6, gaps: [], unknown: [], ...head }, packets };
}
