// Describes services in words, for their list, their pages and the map.
import { compareNames } from '../../../../core/natural-order.ts';
import { countOf, percentOf } from '../../../../core/phrases.ts';
import type { FloatingRow, ServiceRow } from '../../../../protocol/dashboard-types.ts';
import { placementReasons } from '../../../../protocol/docker/task-errors.ts';
import { formatAge } from './figures.ts';

/** State of a service. `busy` is a change that goes well, and `idle` means that nothing runs. */
export interface ServiceStatus {
  readonly tone: 'ok' | 'busy' | 'idle' | 'warning' | 'fault';
  readonly word: string;
  readonly detail?: string | undefined;
}

/** Words for the findings whose codes do not read well. */
const FINDING_WORDS: Readonly<Record<string, string>> = {
  'job-failed': 'failed',
  'task-failed': 'a task failed',
};

function problemOf(service: ServiceRow): ServiceStatus | undefined {
  const { finding, running, update, updated, canary } = service;
  if (finding === undefined) return undefined;
  const { severity: tone, code = '', reason } = finding;
  const obstacle = placementReasons(reason ?? '');
  if (obstacle !== undefined) return { tone, word: 'waiting', detail: obstacle };
  if (code === 'replicas') {
    const word = running === 0 ? 'not running' : 'degraded';
    return reason === undefined ? undefined : { tone, word, detail: reason };
  }
  // A replaced task matters less than the update in progress, or the rollback that it has caused.
  if (code === 'task-failed' && (canary ?? updated) !== undefined) return undefined;
  const isRolledBack = code === 'task-failed' && update === 'rollback_completed';
  const word = isRolledBack ? 'rolled back' : (FINDING_WORDS[code] ?? code.replace('-', ' '));
  return { tone, word, detail: reason };
}

export function statusOf(service: ServiceRow, nowMs: number): ServiceStatus {
  const { finding, running, desired, update, updated, canary, job } = service;
  const problem = problemOf(service);
  if (problem !== undefined) return problem;
  if (job !== undefined) {
    const age = formatAge(nowMs - job.atMs);
    if (job.state === 'running') return { tone: 'busy', word: 'running', detail: `for ${age}` };
    return { tone: job.state === 'failed' ? 'fault' : 'ok', word: job.state, detail: `${age} ago` };
  }
  if (canary !== undefined) {
    const detail = update === 'canary' ? 'waits for a decision' : undefined;
    return { tone: 'busy', word: `canary ${percentOf(canary.share)}`, detail };
  }
  if (updated !== undefined) {
    const word = update === 'updating' ? 'updating' : 'rolling back';
    return { tone: 'busy', word, detail: `${updated} of ${countOf(desired ?? 0, 'task')} done` };
  }
  if (finding !== undefined) return { tone: 'warning', word: 'starting' };
  if (running < (desired ?? 0)) return { tone: 'busy', word: 'starting' };
  const detail = update === 'rollback_completed' ? 'update was rolled back' : undefined;
  return running === 0
    ? { tone: 'idle', word: 'no tasks', detail }
    : { tone: 'ok', word: 'running', detail };
}

/** Returns the running and the desired tasks, or the completed ones of a job: `2/3`. */
export function replicasText({ running, desired, job }: ServiceRow): string {
  return (job ? [job.completed, job.total] : [running, desired ?? []].flat()).join('/');
}

/** Removes the digest of an image that has a tag, and shortens it otherwise. */
export function shortImage(image: string): string {
  return image.replace(/(:[^/@]+)@.*/, '$1').replace(/(@\w+:\w{12})\w+/, '$1');
}

/** Removes the registry and the folders too. */
export function imageName(image: string): string {
  return shortImage(image).replace(/.*\//, '');
}

/** Lists a service's own floating addresses, or else the shared ones that its open ports have. */
export function floatingOf(service: ServiceRow, all: readonly FloatingRow[]): FloatingRow[] {
  const own = all.filter((one) => one.service === service.name);
  // A comma begins a restriction or the host mode.
  const isShared = own.length === 0 && service.ports.some((port) => !port.includes(','));
  return isShared ? all.filter((one) => one.service === undefined) : own;
}

/** Hues that tell stacks apart, and that look like no level of health. */
const STACK_HUES = [255, 195, 310, 125, 345, 225];

export function stacksOf(services: readonly ServiceRow[]): string[] {
  return [...new Set(services.flatMap(({ stack }) => stack ?? []))].sort(compareNames);
}

export function stackColor(
  stacks: readonly string[],
  stack: string | undefined,
): string | undefined {
  return stack && `oklch(0.66 0.13 ${STACK_HUES[stacks.indexOf(stack) % STACK_HUES.length]})`;
}
