import { unlessMissing } from '../common/agent-client.ts';
import { isExpected } from '../common/cli-error.ts';
import { ChangeWatch, CONFIRM_TIMEOUT_MS } from '../service/change-progress.ts';
import type { WaitDeps } from '../service/wait-clock.ts';

/** Returns the ID of the key that encrypts gossip, if there is one and the agent tells it. */
export async function readPrimaryKey(client: WaitDeps['client']): Promise<string | undefined> {
  try {
    const { keys } = await client.call('GET /weft/gossip/keys');
    return keys?.find(({ state }) => state === 'primary')?.id;
  } catch (error) {
    if (!isExpected(error)) throw error;
    return undefined;
  }
}

/**
 * Waits until the remaining nodes enforce a removal, and have new gossip keys. Only warns of an
 * obstacle, because the node is gone, and the command cannot be repeated.
 */
export async function waitForRemoval(deps: WaitDeps, oldKeyId: string | undefined): Promise<void> {
  const warn = (text: string): void => deps.terminal.writeError(`Warning: ${text}\n`);
  try {
    const watch = new ChangeWatch(deps, {});
    await watch.wait();
    watch.conclude({ onlyWarns: true });
    if (watch.withoutBans === undefined)
      warn('the nodes still accept a removed host that runs: the leader runs an older weft');
    for (const name of watch.withoutBans ?? [])
      warn(`node ${name} still accepts a removed host that runs: upgrade its weft`);
    if (!(await waitForKeys(deps)))
      warn('the gossip keys are not replaced yet: "weft gossip key list" shows the progress');
    else if (oldKeyId !== undefined && oldKeyId === (await readPrimaryKey(deps.client)))
      warn('a removed host still has the gossip keys: replace them with "weft gossip key"');
  } catch (error) {
    if (!isExpected(error)) throw error;
    warn(`the nodes have not confirmed the removal: ${error.message}`);
  }
}

async function waitForKeys({ client, clock }: WaitDeps): Promise<boolean> {
  do {
    const keys = await clock.patiently(() => unlessMissing(client.call('GET /weft/gossip/keys')));
    if (keys?.changing !== true) return true;
  } while (clock.elapsedMs < CONFIRM_TIMEOUT_MS && (await clock.pause()));
  return false;
}
