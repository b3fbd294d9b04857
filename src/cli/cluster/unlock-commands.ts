import { refused } from '../common/cli-error.ts';
import type { Cli, WeftCommand } from '../common/command.ts';
import { flag, type Parsed } from '../common/flags.ts';
import { askFor } from '../common/input-file.ts';

export function fillUnlock(command: WeftCommand, cli: Cli): void {
  command.action(async () => {
    const client = cli.client();
    const { Swarm: swarm } = await client.info();
    // Prompt for the unlock key only if the node is locked.
    if (swarm?.LocalNodeState === 'inactive') {
      throw refused('Cannot unlock this node: it is in no cluster');
    }
    if (swarm?.LocalNodeState !== 'locked') {
      throw refused('Cannot unlock this node: it is not locked');
    }
    await client.unlockSwarm(await askFor(cli.terminal, 'unlock key'));
  });
}

const KEY_FLAGS = [
  flag('--rotate', 'Rotate the unlock key'),
  flag('-q, --quiet', 'Only display the key'),
];
type UnlockKeyOptions = Parsed<typeof KEY_FLAGS>;

export function fillUnlockKey(command: WeftCommand, cli: Cli): void {
  command.addFlags(KEY_FLAGS).action((options: UnlockKeyOptions) => showUnlockKey(cli, options));
}

async function showUnlockKey(cli: Cli, { rotate, quiet }: UnlockKeyOptions): Promise<void> {
  const { terminal } = cli;
  const client = cli.client();
  if (rotate === true) {
    const swarm = await client.swarm();
    if (swarm.Spec?.EncryptionConfig?.AutoLockManagers !== true) throw notLocked('rotate');
    await client.updateSwarm(swarm, swarm.Spec, 'ManagerUnlockKey');
    if (quiet !== true) terminal.write('Successfully rotated manager unlock key.\n\n');
  }
  const key = await client.unlockKey();
  if (key === '') throw notLocked('show');
  terminal.write(quiet === true ? `${key}\n` : unlockAdvice(key));
}

function notLocked(what: 'rotate' | 'show'): Error {
  return refused(
    `Cannot ${what} the unlock key: autolock is off, enable it with "weft update --autolock true"`,
  );
}

/** Returns the text that shows the unlock key and explains how to use it. */
export function unlockAdvice(key: string): string {
  return (
    'To unlock a manager after it restarts, run "weft unlock" and provide the following key:\n\n' +
    `    ${key}\n\n` +
    'Remember to store this key in a password manager, since without it you will not be able to\n' +
    'restart the manager.\n'
  );
}
