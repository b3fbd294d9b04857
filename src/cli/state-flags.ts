import { type Command, InvalidArgumentError } from 'commander';
import type { StateRequest } from './api-types.ts';
import { usageError } from './cli-error.ts';
import { repeatable } from './command.ts';
import { askFor, readPem } from './input-file.ts';
import type { Terminal } from './terminal.ts';
import { nonEmpty } from './values.ts';

/** What flags say of where the cluster's state is to be. */
export interface StateOptions {
  readonly ha?: boolean;
  readonly etcd: readonly string[];
  readonly etcdPrefix?: string;
  readonly etcdCacert?: string;
  readonly etcdCert?: string;
  readonly etcdKey?: string;
  readonly etcdUser?: string;
}

/** The flags of {@link StateOptions}. */
export const STATE_FLAGS: readonly string[] = [
  ...['--ha', '--etcd', '--etcd-prefix', '--etcd-cacert', '--etcd-cert', '--etcd-key'],
  '--etcd-user',
];

/** Adds the flags of {@link StateOptions} to a command. */
export function addStateOptions(command: Command): Command {
  return command
    .option('--ha', 'Keep the state in etcd that weft runs, so that there can be several managers')
    .addOption(repeatable('--etcd <url>', 'Keep the state in this etcd, likewise', endpoint))
    .option('--etcd-prefix <text>', "What the cluster's keys begin with (default weft/)", nonEmpty)
    .option('--etcd-cacert <file>', "Who has signed etcd's certificate (default the system's)")
    .option('--etcd-cert <file>', 'Certificate that managers show to etcd')
    .option('--etcd-key <file>', 'Key of that certificate')
    .option('--etcd-user <name[:password]>', 'User of etcd; the password is asked for');
}

function endpoint(text: string): string {
  if (/^https?:\/\/[^/]+$/.test(text)) return text;
  throw new InvalidArgumentError('expected http://host:port or https://host:port');
}

/**
 * What is to be asked for; the files are read here, as the agent may be elsewhere.
 *
 * @returns undefined if nothing was said: the state is to be in a file of one manager
 * @throws {CliError} if the flags contradict each other, or a file cannot be read
 */
export async function stateRequest(
  terminal: Terminal,
  options: StateOptions,
): Promise<StateRequest | undefined> {
  const { ha, etcd, etcdPrefix: prefix, etcdUser: user } = options;
  checkState(options);
  if (ha === true) return { HighlyAvailable: true };
  if (etcd.length === 0) return undefined;
  const pem = async (field: string, file: string | undefined): Promise<Record<string, string>> =>
    file === undefined ? {} : { [field]: await readPem(terminal, file) };
  return {
    Etcd: {
      Endpoints: etcd,
      ...(prefix === undefined ? {} : { Prefix: prefix }),
      ...(await pem('Ca', options.etcdCacert)),
      ...(await pem('Certificate', options.etcdCert)),
      ...(await pem('Key', options.etcdKey)),
      ...(user === undefined ? {} : await credentials(terminal, user)),
    },
  };
}

/** @throws {CliError} if the flags contradict each other */
function checkState(options: StateOptions): void {
  const { ha, etcd, etcdCacert, etcdCert, etcdKey, etcdPrefix, etcdUser } = options;
  if (ha === true && etcd.length > 0) {
    throw usageError(
      'Cannot use --ha with --etcd: expected --ha for etcd that weft runs, or --etcd for one that there is',
    );
  }
  const details = {
    '--etcd-prefix': etcdPrefix,
    '--etcd-cacert': etcdCacert,
    '--etcd-cert': etcdCert,
    '--etcd-key': etcdKey,
    '--etcd-user': etcdUser,
  };
  const [detail] = Object.entries(details).find(([, value]) => value !== undefined) ?? [];
  if (detail !== undefined && etcd.length === 0) {
    throw usageError(`Cannot use ${detail} without --etcd: expected the address of etcd, too`);
  }
  if ((etcdCert === undefined) !== (etcdKey === undefined)) {
    throw usageError('Cannot use one of --etcd-cert and --etcd-key: expected both, or none');
  }
  const plain = etcd.find((url) => url.startsWith('http:'));
  if (plain !== undefined && (etcdCacert ?? etcdCert) !== undefined) {
    throw usageError(`Cannot use certificates with --etcd ${plain}: expected https://`);
  }
}

/** A name, and a password that may have colons; without one it is asked for, as etcdctl does. */
async function credentials(
  terminal: Terminal,
  user: string,
): Promise<{ readonly User: string; readonly Password: string }> {
  const split = user.indexOf(':');
  if (split === 0 || user === '') {
    throw usageError('Cannot use --etcd-user: it has no name, expected name:password');
  }
  if (split > 0) return { User: user.slice(0, split), Password: user.slice(split + 1) };
  return { User: user, Password: await askFor(terminal, `password of ${user}`) };
}
