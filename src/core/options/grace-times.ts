// Times for which a node keeps its tasks while the leader does not hear its agent. The cluster's
// labels store them, so Docker's client and older managers preserve them.

import { NANOSECONDS_PER_MS } from '../durations.ts';
import { parseDurationNs } from '../units.ts';

/** Grace times of a cluster. */
export interface GraceTimes {
  /** Grace of an agent that has announced a restart. */
  readonly restartGraceMs: number;
  /** Grace of a silent agent whose host still answers. */
  readonly silenceGraceMs: number;
  /** Grace of all silent nodes while most nodes are silent. */
  readonly outageGraceMs: number;
}

/** Text form of one grace time. */
export interface GraceSetting {
  readonly label: string;
  readonly default: string;
  readonly max: string;
}

/**
 * Settings of the grace times. The probes of a frozen agent fill its listen backlog after about 15
 * minutes, and its host then stops answering. That limits the first two times.
 */
export const GRACE_SETTINGS: Readonly<Record<keyof GraceTimes, GraceSetting>> = {
  restartGraceMs: { label: 'weft.restart-grace', default: '60s', max: '10m' },
  silenceGraceMs: { label: 'weft.silence-grace', default: '30s', max: '10m' },
  outageGraceMs: { label: 'weft.outage-grace', default: '5m', max: '24h' },
};

/** Parses the value of a grace time. Returns undefined if the text is invalid or out of range. */
export function parseGraceMs({ max }: GraceSetting, text: string): number | undefined {
  const ns = parseDurationNs(text);
  const isValid = ns !== undefined && ns <= (parseDurationNs(max) ?? 0);
  return isValid ? Math.ceil(ns / NANOSECONDS_PER_MS) : undefined;
}

/** Reads the grace times from a cluster's labels. An absent or invalid label gives the default. */
export function graceTimesOf(labels: Readonly<Record<string, string>> = {}): GraceTimes {
  const read = (setting: GraceSetting): number =>
    parseGraceMs(setting, labels[setting.label] ?? '') ??
    parseGraceMs(setting, setting.default) ??
    0;
  return {
    restartGraceMs: read(GRACE_SETTINGS.restartGraceMs),
    silenceGraceMs: read(GRACE_SETTINGS.silenceGraceMs),
    outageGraceMs: read(GRACE_SETTINGS.outageGraceMs),
  };
}
