import { accessLabelsOf } from '../../core/options/access-labels.ts';
import { countOf } from '../../core/phrases.ts';
import type { AgentClient } from '../common/agent-client.ts';
import { mapInBatches } from '../common/batches.ts';
import { describeFailure, refused } from '../common/cli-error.ts';
import { interruptible, type Terminal } from '../common/terminal.ts';
import type { WaitFlags } from '../common/wait-flags.ts';
import { ConvergenceWatch, type WatchTarget } from './convergence-watch.ts';
import { waitForPorts } from './port-progress.ts';
import { ProgressDisplay } from './progress-display.ts';
import { waitForRules } from './rule-progress.ts';
import { WaitClock } from './wait-clock.ts';

export interface WaitTarget extends WatchTarget {
  /** Part of the wait to which the target is limited. */
  readonly only?: 'tasks' | 'rules';
  readonly isNetwork?: true;
}

/**
 * Watches services together, until each has failed or runs its spec steadily, and shows the
 * progress. Then waits for the published ports and the traffic rules, and prints the results.
 * Returns at once with `--detach`. Ctrl-C stops waiting and leaves the services running.
 *
 * @throws {CliError} if a service has failed or was rolled back, or a node lacks a rule
 */
export async function waitForServices(
  client: AgentClient,
  terminal: Terminal,
  targets: readonly WaitTarget[],
  flags: WaitFlags,
): Promise<void> {
  if (flags.detach === true) return;
  await interruptible(terminal, async (interrupt) => {
    const clock = new WaitClock(terminal, flags.waitTimeout, interrupt);
    const deps = { client, terminal, clock };
    const isList = targets.some(({ name }) => name !== undefined);
    const display = new ProgressDisplay(terminal, flags.quiet === true, isList);
    const watches = [...new Map(targets.map((target) => [target.id, target])).values()]
      .filter(({ only }) => only !== 'rules')
      .map((target) => new ConvergenceWatch(deps, target, flags.waitCanary === true));
    await watchTasks(watches, clock, display);
    const failed = watches.filter(({ failure }) => failure !== undefined);
    try {
      await mapInBatches(watches, async ({ service, name, isOpen, failure }) => {
        if (service === undefined || isOpen || failure !== undefined) return;
        const late = await clock.patiently(() => waitForPorts(client, service, clock));
        for (const text of late) display.note(isList ? `${name}: ${text}` : text);
      });
      const ruled = targets.filter(({ only }) => only !== 'tasks');
      const hasLimits = watches.some(hasRules) || ruled.some(({ isNetwork }) => isNetwork);
      const ids = ruled.map(({ id }) => id);
      if (failed.length === 0 && ids.length > 0) await waitForRules(deps, ids, hasLimits);
    } finally {
      if (isList) printList(watches, terminal, display);
      else for (const watch of watches) printOne(watch, display);
    }
    if (failed.length === 0) return;
    const names = failed.map(({ name }) => name).join(', ');
    const summary = `${failed.length} of ${countOf(watches.length, 'service')} failed: ${names}`;
    throw refused(isList ? summary : (failed[0]?.failure?.report ?? ''));
  });
}

async function watchTasks(
  watches: readonly ConvergenceWatch[],
  clock: WaitClock,
  display: ProgressDisplay,
): Promise<void> {
  let startingAtMs = 0;
  do {
    if (watches.some(({ isStarting }) => isStarting)) startingAtMs = clock.elapsedMs;
    const moment = {
      calmMs: clock.elapsedMs - startingAtMs,
      hasFailure: watches.some(({ failure }) => failure !== undefined),
    };
    const open = watches.filter(({ isOpen }) => isOpen);
    const settled = watches.filter(({ isOpen }) => !isOpen);
    await mapInBatches(open, (watch) => watch.poll(moment));
    // A service may have crashed since its own verification, while the others were starting.
    if (!open.some(({ isOpen }) => isOpen)) {
      await mapInBatches(settled, (watch) => watch.poll(moment));
    }
    display.show(watches.flatMap(({ view }) => view ?? []));
  } while (watches.some(({ isOpen }) => isOpen) && (await clock.pause()));
  display.end();
}

function hasRules({ service }: ConvergenceWatch): boolean {
  return Object.values(accessLabelsOf(service?.Spec?.Labels)).some(Boolean);
}

function printOne({ name, isOpen, result }: ConvergenceWatch, display: ProgressDisplay): void {
  if (result === 'converged') display.note('verify: Service converged');
  if (!isOpen) return;
  display.note('Operation continuing in background.');
  display.note(`Use \`weft service ps ${name}\` to check progress.`);
}

/** Prints the details first, so that the last lines have one result for each changed service. */
function printList(
  watches: readonly ConvergenceWatch[],
  terminal: Terminal,
  display: ProgressDisplay,
): void {
  for (const watch of watches) {
    if (watch.isOpen) printOne(watch, display);
    if (watch.failure)
      terminal.writeError(describeFailure(refused(watch.failure.report), undefined));
  }
  const changed = watches.filter(({ result }) => result !== 'is unchanged');
  const unchanged = watches.length - changed.length;
  if (unchanged > 0)
    display.note(`verify: ${countOf(unchanged, 'service')} unchanged and converged`);
  for (const { name, result } of changed) display.note(`verify: Service ${name} ${result}`);
}
