import { shortDuration } from '../../core/durations.ts';
import { describeFault } from '../../core/phrases.ts';
import type { TaskEjection } from '../../protocol/messages/ejection.ts';

/** Describes an ejection, such as `ejected 5s ago for 30s: frozen on port 80/tcp`. */
export function describeEjection(ejection: Partial<TaskEjection>, nowMs: number): string {
  const { Since = '', Until = '', OnlyOn } = ejection;
  const sinceMs = Date.parse(Since);
  const times = `${shortDuration(nowMs - sinceMs)} ago for ${shortDuration(Date.parse(Until) - sinceMs)}`;
  const place = OnlyOn === undefined ? '' : ` on ${OnlyOn}`;
  return `ejected${place} ${times}: ${describeFault(ejection)}`;
}
