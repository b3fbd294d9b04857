import { mkdir, rm, writeFile } from 'node:fs/promises';
import { dirname, join, resolve } from 'node:path';
import { refused, usageError } from '../../../cli/common/cli-error.ts';
import type { Cli, WeftCommand } from '../../../cli/common/command.ts';
import { flag, type Parsed, repeatable } from '../../../cli/common/flags.ts';
import { nonEmpty } from '../../../cli/common/values.ts';
import { escapeControls } from '../../../core/control-characters.ts';
import { isStackName } from '../../../protocol/docker/namespace.ts';
import { importSwarm, STEPS_FILE } from '../import/swarm-import.ts';
import { type SwarmService, type SwarmState, stackOf } from '../import/swarm-objects.ts';
import { readSwarm } from './swarm-reader.ts';

const IMPORT_FLAGS = [
  flag(
    '--engine-socket <path>',
    "Socket of the Docker Engine of one of the Swarm's managers",
    nonEmpty,
    '/var/run/docker.sock',
  ),
  flag('-o, --output <dir>', 'New directory for the files', nonEmpty, 'swarm-import'),
  repeatable('--stack <name>', 'Import only this stack', nonEmpty),
  repeatable('--service <name>', 'Import only this service', nonEmpty),
  flag(
    '--default-stack <name>',
    'Stack for the services that belong to no stack',
    nonEmpty,
    'standalone',
  ),
];
type ImportFlags = Parsed<typeof IMPORT_FLAGS>;

const HELP = `
Run this command on a manager of the Swarm. It needs no agent, and changes
nothing in the Swarm. For each stack, it writes STACK.yaml, an override
STACK.standby.yaml without tasks, and the configs. ${STEPS_FILE} lists what was not
converted, and the commands that move each service and its ports. Import all
services that share a network, or the rest cannot reach the moved ones.

The import converts the services as follows:
  - Volumes, networks, configs and secrets keep their names, and ports keep
    their numbers. Subnets are omitted, because the Swarm still uses them.
  - Secrets become external, because Swarm does not reveal them. So do the
    objects of other stacks, and those of no stack.
  - A service db outside a stack becomes standalone_db, and keeps its DNS name.
  - A constraint on node.id becomes a constraint on the host name. A service
    whose local volumes are on one host gets such a constraint too.
  - Jobs get the profile "jobs", so that they do not run again.
`;

export function fillImport(command: WeftCommand, cli: Cli): void {
  command
    .command('swarm')
    .description("Write stack files and migration steps for a Docker Swarm's services")
    .addFlags(IMPORT_FLAGS)
    .explain({ help: HELP })
    .action((flags: ImportFlags) => run(cli, flags));
}

async function run({ terminal }: Cli, flags: ImportFlags): Promise<void> {
  const { defaultStack, output } = flags;
  if (!isStackName(defaultStack)) {
    throw usageError(
      `Cannot use --default-stack ${JSON.stringify(defaultStack)}: expected letters, digits, "-" and "_"`,
    );
  }
  const swarm = await readSwarm(resolve(terminal.directory, flags.engineSocket));
  const services = selectServices(swarm, flags);
  const { files, notes } = await importSwarm(swarm, { services, defaultStack });
  await writeDirectory(resolve(terminal.directory, output), files);
  for (const note of notes) terminal.writeError(`Warning: ${escapeControls(note)}\n`);
  for (const path of [...files.keys()].sort()) terminal.write(`Wrote ${join(output, path)}\n`);
  terminal.write(`To migrate, follow ${join(output, STEPS_FILE)}\n`);
}

function selectServices(swarm: SwarmState, { stack, service }: ImportFlags): SwarmService[] {
  const { services } = swarm;
  if (services.length === 0) throw refused('Cannot import the Swarm: it has no services');
  const criteria = [
    { kind: 'stack', asked: stack, of: ({ Spec }: SwarmService) => stackOf(Spec.Labels) },
    { kind: 'service', asked: service, of: ({ Spec }: SwarmService) => Spec.Name },
  ];
  for (const { kind, asked, of } of criteria) {
    const known = new Set(services.flatMap((one) => of(one) ?? []));
    const unknown = asked.find((name) => !known.has(name));
    if (unknown === undefined) continue;
    const expected = known.size === 0 ? '' : `, expected one of ${[...known].sort().join(', ')}`;
    throw refused(`Cannot import ${kind} ${unknown}: the Swarm has no such ${kind}${expected}`);
  }
  if (stack.length + service.length === 0) return [...services];
  return services.filter((one) => criteria.some(({ asked, of }) => asked.includes(of(one) ?? '')));
}

/**
 * Creates a directory with the given files, or nothing. Only the owner can read the files, because
 * environment variables and configs often hold passwords.
 */
async function writeDirectory(
  directory: string,
  files: ReadonlyMap<string, Uint8Array>,
): Promise<void> {
  const failure = (cause: NodeJS.ErrnoException) => {
    const reason =
      cause.code === 'EEXIST' ? 'it exists, expected a new directory (--output)' : cause.message;
    return refused(`Cannot write ${directory}: ${reason}`, { cause });
  };
  await mkdir(directory, { mode: 0o700 }).catch((error) => Promise.reject(failure(error)));
  try {
    for (const [path, content] of files) {
      await mkdir(dirname(join(directory, path)), { recursive: true });
      await writeFile(join(directory, path), content, { flag: 'wx', mode: 0o600 });
    }
  } catch (error) {
    await rm(directory, { recursive: true, force: true });
    throw failure(error as NodeJS.ErrnoException);
  }
}
