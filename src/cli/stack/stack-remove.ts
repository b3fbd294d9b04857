import { compareNames } from '../../core/natural-order.ts';
import { NAMESPACE_LABEL } from '../../stack/namespace.ts';
import type { AgentClient } from '../common/agent-client.ts';
import { refused } from '../common/cli-error.ts';
import { forEachTarget } from '../common/command.ts';
import { interruptible, type Terminal } from '../common/terminal.ts';
import { waitForChange } from '../service/change-progress.ts';
import { hasPorts } from '../service/port-progress.ts';
import { runWait } from '../service/wait-clock.ts';

const POLL_MS = 250;

/**
 * Removes all objects of a stack. Removes the networks last, because they are in use until the
 * stack's tasks have exited.
 *
 * @param detach - False to wait for the tasks even if the stack has no networks.
 * @throws {CliError} if an object cannot be removed, or Ctrl-C interrupts the wait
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
  const steps: Step[] = [
    ...services.map((service) => ({
      label: `service ${service.Spec?.Name}`,
      remove: () => client.removeService(service.ID ?? ''),
    })),
    ...secrets.map((secret) => ({
      label: `secret ${secret.Spec?.Name}`,
      remove: () => client.removeContent('secret', secret.ID ?? ''),
    })),
    ...configs.map((config) => ({
      label: `config ${config.Spec?.Name}`,
      remove: () => client.removeContent('config', config.ID ?? ''),
    })),
  ];
  await removeEach(terminal, steps);
  if (networks.length === 0 && detach) return;
  await waitForTasks(client, terminal, stack);
  await removeEach(
    terminal,
    networks.map((network) => ({
      label: `network ${network.Name}`,
      remove: () => client.removeNetwork(network.Id ?? ''),
    })),
  );
  const closesPorts = services.some(hasPorts);
  await runWait(client, terminal, (deps) => waitForChange(deps, { closesPorts }));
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

async function waitForTasks(client: AgentClient, terminal: Terminal, stack: string): Promise<void> {
  await interruptible(terminal, async (interrupt) => {
    const filters = { label: [`${NAMESPACE_LABEL}=${stack}`] };
    while ((await client.tasks(filters)).length > 0) {
      if (interrupt.aborted) {
        throw refused(
          `Tasks of stack ${stack} have not exited yet, so its networks were not removed: ` +
            `run \`weft stack rm ${stack}\` again`,
        );
      }
      await terminal.sleep(POLL_MS, interrupt);
    }
  });
}
