import type { AgentClient } from '../../../cli/common/agent-client.ts';
import { refused } from '../../../cli/common/cli-error.ts';
import { forEachTarget } from '../../../cli/common/command.ts';
import type { Terminal } from '../../../cli/common/terminal.ts';
import { ChangeWatch } from '../../../cli/service/change-progress.ts';
import { hasPorts } from '../../../cli/service/port-progress.ts';
import { STALL_TIMEOUT_MS } from '../../../cli/service/stall-detector.ts';
import { runWait, type WaitDeps } from '../../../cli/service/wait-clock.ts';
import { compareNames } from '../../../core/natural-order.ts';
import { NAMESPACE_LABEL } from '../../../protocol/docker/namespace.ts';

/**
 * Removes all objects of a stack. Removes the networks last, because they are in use until the
 * stack's tasks have exited.
 *
 * @param detach - False to wait for the tasks even if the stack has no networks.
 * @throws {CliError} if an object cannot be removed, a task or a port stays, or Ctrl-C interrupts
 */
export async function removeStack(
  client: AgentClient,
  terminal: Terminal,
  stack: string,
  detach = true,
): Promise<void> {
  const filters = { label: [`${NAMESPACE_LABEL}=${stack}`] };
  const [services, secrets, configs, networks] = await Promise.all([
    client.services(filters),
    client.contents('secret', filters),
    client.contents('config', filters),
    client.networks(filters),
  ]);
  if (services.length + secrets.length + configs.length + networks.length === 0) {
    terminal.writeError(`Nothing found in stack: ${stack}\n`);
    return;
  }
  const warn = (warning: string): void => terminal.writeError(`Warning: ${warning}\n`);
  const steps: Step[] = [
    ...services.map((service) => ({
      label: `service ${service.Spec?.Name}`,
      remove: () => client.removeService(service.ID ?? ''),
    })),
    ...secrets.map((secret) => ({
      label: `secret ${secret.Spec?.Name}`,
      remove: () => client.removeContent('secret', secret.ID ?? '', warn),
    })),
    ...configs.map((config) => ({
      label: `config ${config.Spec?.Name}`,
      remove: () => client.removeContent('config', config.ID ?? '', warn),
    })),
  ];
  await removeEach(terminal, steps);
  if (networks.length === 0 && detach) return;
  await runWait(client, terminal, async (deps) => {
    const ends = services.map(({ ID = '' }) => ID);
    const change = new ChangeWatch(deps, { ends, closesPorts: services.some(hasPorts) });
    await change.wait();
    if (!(await waitForTasks(deps, filters))) {
      change.conclude({ onlyWarns: true });
      throw refused(
        `Tasks of stack ${stack} have not exited yet, so its networks were not removed: ` +
          `run \`weft stack rm ${stack}\` again`,
      );
    }
    await removeEach(
      terminal,
      networks.map((network) => ({
        label: `network ${network.Name}`,
        remove: () => client.removeNetwork(network.Id ?? ''),
      })),
    );
    await change.waitForLaterChanges();
    change.conclude();
  });
}

interface Step {
  readonly label: string;
  readonly remove: () => Promise<void>;
}

async function removeEach(terminal: Terminal, steps: readonly Step[]): Promise<void> {
  const byLabel = new Map(steps.map((step) => [step.label, step]));
  await forEachTarget([...byLabel.keys()].sort(compareKinds), async (label) => {
    terminal.write(`Removing ${label}\n`);
    await byLabel.get(label)?.remove();
  });
}

/** Services are removed first, because they use the secrets and configs. */
function compareKinds(a: string, b: string): number {
  const rank = (label: string) => (label.startsWith('service ') ? 0 : 1);
  return rank(a) - rank(b) || compareNames(a, b);
}

/** Waits for the tasks of down nodes, and of services that were removed earlier. False if any stay. */
async function waitForTasks(
  { client, clock }: WaitDeps,
  filters: { readonly label: string[] },
): Promise<boolean> {
  const untilMs = clock.elapsedMs + STALL_TIMEOUT_MS;
  while ((await client.tasks(filters)).length > 0) {
    if (clock.elapsedMs >= untilMs || !(await clock.pause())) return false;
  }
  return true;
}
