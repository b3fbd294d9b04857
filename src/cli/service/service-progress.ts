import { countOf } from '../../core/phrases.ts';
import { mapConcurrently } from '../../core/promises.ts';
import { imageVolumeWarning } from '../../protocol/docker/named-volumes.ts';
import { accessLabelsOf } from '../../protocol/options/access-labels.ts';
import { runtimeOf } from '../../protocol/options/runtimes.ts';
import { keepsVolumes } from '../../protocol/options/volume-labels.ts';
import { type AgentClient, REQUESTS_AT_ONCE } from '../common/agent-client.ts';
import { describeFailure, isExpected, refused } from '../common/cli-error.ts';
import type { Service } from '../common/docker-types.ts';
import { isEarlierScript } from '../common/release-0.2.0-scripts.ts';
import type { Terminal } from '../common/terminal.ts';
import type { WaitFlags } from '../common/wait-flags.ts';
import { ChangeWatch } from './change-progress.ts';
import { ConvergenceWatch, type WatchTarget } from './convergence-watch.ts';
import { hasPorts, waitForPorts } from './port-progress.ts';
import { ProgressDisplay } from './progress-display.ts';
import { earlierLines, rollbackWarning } from './release-0.2.0-results.ts';
import { runWait, type WaitClock, type WaitDeps } from './wait-clock.ts';

export interface WaitTarget extends WatchTarget {
  /** True if only the number of replicas has changed, so that unconfirmed rules are no failure. */
  readonly isScaled?: true;
  /** Last state of a service that the command has removed. */
  readonly removed?: Service;
  /** Warnings about the service that the command has printed. */
  readonly warnings?: readonly string[] | null | undefined;
}

/**
 * Watches services together, until each has failed or runs its spec steadily, and shows the
 * progress. Then waits until the changes are in force, and prints the results.
 * Returns at once with `--detach`. Ctrl-C stops waiting and leaves the services running.
 *
 * @throws {CliError} if a service has failed or was rolled back, or a change is not in force
 */
export async function waitForServices(
  client: AgentClient,
  terminal: Terminal,
  targets: readonly WaitTarget[],
  flags: WaitFlags,
): Promise<void> {
  if (flags.detach === true) return;
  const wait = (deps: WaitDeps): Promise<void> => watchServices(deps, targets, flags);
  await runWait(client, terminal, wait, flags.waitTimeout);
}

async function watchServices(
  deps: WaitDeps,
  targets: readonly WaitTarget[],
  flags: WaitFlags,
): Promise<void> {
  const { client, terminal, clock } = deps;
  const isList = targets.some(({ name }) => name !== undefined);
  const display = new ProgressDisplay(terminal, flags.quiet === true, isList);
  const watches = [...new Map(targets.map((target) => [target.id, target])).values()]
    .filter(({ removed }) => removed === undefined)
    .map((target) => new ConvergenceWatch(deps, target, flags.waitCanary === true));
  await watchTasks(watches, clock, display);
  const deployed = watches.flatMap(({ service }) => service ?? []);
  await warnAboutImageVolumes(
    deps,
    deployed,
    targets.flatMap(({ warnings }) => warnings ?? []),
  );
  const failed = watches.filter(({ failure }) => failure !== undefined);
  try {
    await mapConcurrently(
      watches,
      REQUESTS_AT_ONCE,
      async ({ service, name, isVerified, hasNewTasks }) => {
        if (service === undefined || !isVerified || !(hasNewTasks || hasPorts(service))) return;
        const late = await clock.patiently(() => waitForPorts(client, service, clock));
        for (const text of late) display.note(isList ? `${name}: ${text}` : text);
      },
    );
    await confirm(deps, targets, watches);
  } finally {
    if (isList) printList(watches, terminal, display);
    else for (const watch of watches) printOne(watch, display);
    const tolerated = watches.filter(({ revertedBy, failure }) => revertedBy && !failure);
    for (const watch of tolerated) terminal.writeError(rollbackWarning(watch));
  }
  if (failed.length === 0) return;
  const names = failed.map(({ name }) => name).join(', ');
  const summary = `${failed.length} of ${countOf(watches.length, 'service')} failed: ${names}`;
  throw refused(isList ? summary : (failed[0]?.failure?.report ?? ''));
}

/** Waits for the nodes, and for the old tasks of the services that are verified or removed. */
async function confirm(
  deps: WaitDeps,
  targets: readonly WaitTarget[],
  watches: readonly ConvergenceWatch[],
): Promise<void> {
  const verified = watches.flatMap(({ isVerified, service }) => (isVerified && service) || []);
  const removed = targets.flatMap((target) => target.removed ?? []);
  const ends = [...verified, ...removed].map(({ ID = '' }) => ID);
  const hasFailure = watches.some(({ failure }) => failure !== undefined);
  if (targets.length === 0 || (hasFailure && ends.length === 0)) return;
  const change = new ChangeWatch(deps, {
    ends,
    protects: targets.filter(({ isScaled }) => !isScaled).map(({ id }) => id),
    limits: watches.some(hasRules) ? 'rules' : undefined,
    closesPorts: removed.some(hasPorts),
  });
  await change.wait();
  const stopping = new Set(change.stopping.map(({ ServiceID }) => ServiceID));
  for (const watch of watches) if (stopping.has(watch.service?.ID ?? '')) watch.reopen();
  // The failure of a service must remain the command's error.
  change.conclude({ onlyWarns: hasFailure });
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
    await mapConcurrently(open, REQUESTS_AT_ONCE, (watch) => watch.poll(moment));
    // A service may have crashed since its own verification, while the others were starting.
    if (!open.some(({ isOpen }) => isOpen)) {
      await mapConcurrently(settled, REQUESTS_AT_ONCE, (watch) => watch.poll(moment));
    }
    display.show(watches.flatMap(({ view }) => view ?? []));
  } while (watches.some(({ isOpen }) => isOpen) && (await clock.pause()));
  display.end();
}

function hasRules({ service }: ConvergenceWatch): boolean {
  return Object.values(accessLabelsOf(service?.Spec?.Labels)).some(Boolean);
}

function printOne({ name, isOpen, verdict }: ConvergenceWatch, display: ProgressDisplay): void {
  if (verdict !== undefined) display.note(verdict);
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
  const isEarlier = isEarlierScript(terminal);
  if (isEarlier || !terminal.isInteractive) {
    for (const line of watches.flatMap(earlierLines)) display.note(line);
  }
  if (isEarlier) return;
  const changed = watches.filter(({ isUnchanged }) => !isUnchanged);
  const unchanged = watches.length - changed.length;
  if (unchanged > 0)
    display.note(`verify: ${countOf(unchanged, 'service')} unchanged and converged`);
  for (const { name, result } of changed) display.note(`verify: Service ${name} ${result}`);
}

/**
 * Names each `VOLUME` without a mount in the running tasks of services. The leader learns of one
 * only when a node has pulled the image, which can be after it has sent the `printed` warnings.
 */
async function warnAboutImageVolumes(
  { client, terminal, clock }: WaitDeps,
  services: readonly Service[],
  printed: readonly string[],
): Promise<void> {
  const names = services.flatMap(({ Spec: { Name = '', Labels } = {} }) =>
    runtimeOf(Labels) === 'docker' && keepsVolumes(Labels) ? Name : [],
  );
  if (names.length === 0 || clock.isInterrupted) return;
  const volumes = await client.list('GET /weft/volumes').catch((error: unknown) => {
    if (isExpected(error)) return []; // An older agent lacks the route.
    throw error;
  });
  const warnings = volumes.flatMap(({ ImagePath, Users: [user] }) =>
    ImagePath && user?.State === 'active' && names.includes(user.Service)
      ? imageVolumeWarning(user.Service, ImagePath)
      : [],
  );
  for (const warning of new Set(warnings)) {
    if (!printed.includes(warning)) terminal.writeError(`Warning: ${warning}\n`);
  }
}
