import { CommanderError } from 'commander';
import { refused } from '../../../cli/common/cli-error.ts';
import type { Cli, WeftCommand } from '../../../cli/common/command.ts';
import { flag, type Parsed } from '../../../cli/common/flags.ts';
import type { StandardStreams } from '../../../cli/common/terminal.ts';
import { nonEmpty } from '../../../cli/common/values.ts';
import { findRunningTask } from '../../../cli/service/task-references.ts';
import { errorText } from '../../../core/coded-error.ts';
import { DockerExec } from '../../../io/docker/docker-exec.ts';
import { HttpError } from '../../../io/http/http-client.ts';
import { STDOUT } from '../../../protocol/docker/docker-frames.ts';
import type { TerminalSize, WriteOutput } from '../../../protocol/docker/exec-command.ts';

const EXEC_FLAGS = [
  flag('-i, --interactive', 'Send standard input to the command'),
  flag('-t, --tty', 'Give the command a terminal'),
  flag(
    '-u, --user <user>',
    "User and optional group, by name or ID, such as root or 1000:1000 (default: the task's user)",
    nonEmpty,
  ),
];
type ExecOptions = Parsed<typeof EXEC_FLAGS>;

const HELP = `
Use this command on a manager. It exits with the exit code of the command that
it runs. That command has the task's user, variables, working directory,
secrets, networks and limits, also in a process task.

A service's name selects its running task with the lowest slot. If no task is
running yet, the name selects one whose program has started, such as a container
whose health check has not passed.

With --tty, the command's terminal follows the size of yours. Without --tty,
input and output carry any bytes unchanged.

Examples:
  weft service exec -it shop_api.2 sh
  weft service exec shop_db pg_dump -U shop -Fc shop >shop.dump
  weft service exec -i shop_db pg_restore -U shop -d shop <shop.dump
`;

const INTERRUPTIONS = `
If weft ends or is killed, the command and the processes of its session get
SIGHUP, and SIGKILL after a second. The same happens in these cases, in which
weft has an exit code of its own:
  1     The manager's agent stops.
  141   Standard output is closed, as by head.
  255   The node's agent stops, or the node is silent for 15 s.

If the node's agent is killed, weft also exits with 255. The command then sees
the end of its input and loses its output, but may run until its task stops.

The exit code is 126 if the node cannot start the command, for example because
it runs 64 commands already.
`;

const REQUIREMENTS = `
The task's node must reach port 2377 of the manager that you use. That node,
that manager and the leader must not run an older weft that lacks this command.

Each command causes an event of the type "service" with the action "exec_start".
`;

export function addExecCommand(service: WeftCommand, cli: Cli): void {
  service
    .command('exec')
    .description('Run a command in a running task on any node')
    .argument('<service|task>', "Name or ID, or SERVICE.SLOT; a service's name selects one task")
    .argument('<command...>', 'Command and its arguments')
    .addFlags(EXEC_FLAGS)
    .explain({ help: HELP, manual: { Interruptions: INTERRUPTIONS, Requirements: REQUIREMENTS } })
    .passThroughOptions()
    .action((reference: string, words: string[], options: ExecOptions) =>
      execInTask(cli, reference, words[0] === '--' ? words.slice(1) : words, options),
    );
}

async function execInTask(
  { client, terminal }: Cli,
  reference: string,
  argv: readonly string[],
  { interactive: hasInput = false, tty: hasTerminal = false, user }: ExecOptions,
): Promise<void> {
  const streams = terminal.streams();
  if (hasInput && hasTerminal && !streams.stdin.isTTY) {
    throw refused('Cannot use --interactive with --tty: the input device is not a TTY');
  }
  terminal.requireOutput();
  const task = await findRunningTask(client(), reference, 'run a command in');
  const size = hasTerminal ? sizeOf(streams) : undefined;
  const command = { argv, env: [], user, hasInput, hasTerminal, size };
  const exec = await DockerExec.start(client().http, task.ID ?? '', command).catch(
    (cause: unknown) => {
      // An older agent passes the request on to its engine, if it has one.
      const status = cause instanceof HttpError && 'status' in cause.detail && cause.detail.status;
      if (status !== 404 && status !== 501) throw cause;
      const reason = 'the task is gone, or this manager runs an older weft';
      throw refused(`Cannot run a command in ${reference}: ${reason}`, { cause });
    },
  );
  const disconnect = connect(exec, streams, hasInput, hasTerminal);
  const write: WriteOutput = (stream, bytes) =>
    new Promise((resolve) => {
      (stream === STDOUT ? streams.stdout : streams.stderr).write(bytes, () => resolve());
    });
  const exitCode = await exec
    .finish(write)
    .finally(disconnect)
    .catch((cause: unknown) => {
      const reason = `the connection to this manager's agent has ended (${errorText(cause)})`;
      throw refused(`Lost the command in ${reference}: ${reason}`, { cause });
    });
  if (exitCode !== 0) throw new CommanderError(exitCode, 'weft.exec', 'the command has failed');
}

/** Sends the input and each change of size to the command, until the result is called. */
function connect(
  exec: DockerExec,
  streams: StandardStreams,
  hasInput: boolean,
  hasTerminal: boolean,
): () => void {
  const { stdin, stdout } = streams;
  const isRaw = hasInput && hasTerminal;
  const resize = (): void => {
    const size = sizeOf(streams);
    if (size !== undefined) exec.resize(size);
  };
  if (hasTerminal) stdout.on('resize', resize);
  // Unlike `true`, the mode `io` also leaves the output as it is. Node's types lack it.
  if (isRaw) stdin.setRawMode('io' as never);
  if (hasInput) stdin.pipe(exec.input);
  return () => {
    stdout.off('resize', resize);
    if (isRaw) stdin.setRawMode(false);
    if (hasInput) stdin.destroy();
  };
}

function sizeOf({ stdout }: StandardStreams): TerminalSize | undefined {
  return stdout.isTTY ? { rows: stdout.rows, columns: stdout.columns } : undefined;
}
