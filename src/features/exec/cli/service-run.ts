import { CommanderError } from 'commander';
import { refused } from '../../../cli/common/cli-error.ts';
import type { Cli, WeftCommand } from '../../../cli/common/command.ts';
import { definedFields } from '../../../cli/common/defined-fields.ts';
import { flag, type Parsed, repeatable } from '../../../cli/common/flags.ts';
import { findTasks, isTaskName } from '../../../cli/service/task-references.ts';
import { changeEnvironment, environmentVariable } from '../../../cli/spec/environment-flags.ts';
import { LineSplitter } from '../../../core/json-lines.ts';
import { HttpError } from '../../../io/http/http-client.ts';
import { MISSING_OUTPUT } from '../../../protocol/messages/missing-output.ts';
import type { RunMessage } from '../../../protocol/messages/run-messages.ts';

/** Time without a message after which the connection counts as lost: six missed heartbeats. */
const SILENCE_MS = 60_000;
/** Maximum length of a message, far above a log line of 16 KiB in JSON. */
const MESSAGE_CHARS_MAX = 1024 * 1024;
/** Exit code that shells give a command which SIGINT has ended. */
const INTERRUPTED = 130;
const LOST = 'the connection to the leader was lost, so the task is stopped';
const NO_INPUT =
  'gets no input: use "weft service exec -i" to send some, or add "</dev/null" to send none';

const RUN_FLAGS = [
  repeatable(
    '-e, --env <name=value>',
    'Set an environment variable; a name alone takes the value from your environment',
    environmentVariable,
  ),
  flag(
    '--entrypoint <program>',
    'Replace the entry point of a container; an empty value removes it',
    String,
  ),
];
type RunOptions = Parsed<typeof RUN_FLAGS>;

const HELP = `
The command starts one task with the service's settings, shows its output, and
exits with its exit code. It works for a service of any mode, also with 0
replicas. A container keeps its entry point, as with "docker compose run",
unless you give --entrypoint.

The task has no terminal and no input, and its output passes through its log.
For a dump or a restore, use "weft service exec".

Examples:
  weft service run shop_api flask db upgrade
  weft service run --entrypoint "" shop_api sh -c 'ls /run/secrets'
`;

const TASK = `
The task has the service's current image, variables, secrets, configs, mounts,
user, limits, networks, constraints, host options and label "weft.socket". It
has the volumes and the {{.Task.Slot}} of slot 1, or of the slot that you name,
as in db.2. It runs on the node of its local volumes.

For traffic rules, the task counts as the service, both as a client and as a
server. But it is behind no VIP, service name or published port, and has none of
your own container labels. The API's lists and "weft service ps" omit it.

The task has no health check, reserves no CPU or memory, and is never restarted
or updated. It causes an event with the action "run", which names the program
and masks its arguments. The task and its log are removed at the end.
`;

const OUTPUT = `
The command refuses a file as standard input, unless the file is empty. A pipe,
as under ssh or in CI, causes a warning, and the task runs without it.

The log keeps standard output and standard error apart. Bytes that are not UTF-8
become U+FFFD, and so may one character at each 16 KiB of a longer line.

The log keeps at least 500 MB, in which each line takes about 100 bytes more
than its text. If weft falls further behind, it loses lines, and cannot tell.
`;

const EXITS = `
In these cases, weft has an exit code of its own:
  1     The task finds no node, or cannot start.
  1     The task is stopped, because its node is drained, the service is
        removed, the connection is lost, or the leader changes.
  1     The task exits with 0, but its standard output has U+FFFD or a gap that
        the log marks. This does not apply if the output goes to a terminal.
  130   You press Ctrl-C. The task gets its stop signal, and weft shows the
        remaining output.
  141   Standard output is closed, as by head. The task is stopped.

The task is also stopped if weft ends in any other way.
`;

export function addRunCommand(service: WeftCommand, cli: Cli): void {
  service
    .command('run')
    .description('Run a command once in a new task of a service, which gets no traffic')
    .argument('<service>', 'Name or ID, or a slot such as db.2')
    .argument('<argv...>', 'Command and its arguments')
    .passThroughOptions()
    .addFlags(RUN_FLAGS)
    .explain({
      help: HELP,
      manual: { 'The task': TASK, 'Input and output': OUTPUT, 'Exit codes': EXITS },
    })
    .action((reference: string, argv: string[], options: RunOptions) =>
      // The parser passes on a `--` that follows the service.
      run(cli, reference, argv[0] === '--' ? argv.slice(1) : argv, options),
    );
}

async function run(cli: Cli, id: string, argv: string[], options: RunOptions): Promise<void> {
  const { terminal } = cli;
  const action = `run ${argv[0]} with service ${id}`;
  const input = terminal.redirectedInput();
  if (input === 'file') throw refused(`Cannot ${action}: the task ${NO_INPUT}`);
  // Under ssh or CI, the input is a pipe even if nothing comes. Reading could take a script's lines.
  if (input === 'pipe') terminal.writeError(`weft: The task ${NO_INPUT}\n`);
  terminal.requireOutput();
  const client = cli.client();
  const slot = isTaskName(id) ? await findTasks(client, id, `run ${argv[0]} with`) : undefined;
  const fields = definedFields({ Entrypoint: options.entrypoint, Task: slot?.tasks?.[0]?.ID });
  const Env = changeEnvironment([], { add: options.env, isProcess: false }, terminal.env);
  const body = { Command: argv, ...fields, ...(Env.length > 0 && { Env }) };
  const lost = new AbortController();
  const request = { id: slot?.serviceId ?? id, body, signal: lost.signal };
  const chunks = await client.stream('POST /weft/services/:id/run', request);
  let stopping: Promise<unknown> | undefined;
  let restore = (): void => {};
  let result: RunMessage = { Error: LOST };
  let damage: string | undefined;
  try {
    for await (const message of messagesOf(chunks, lost)) {
      const { TaskID, Stdout, Stderr } = message;
      if (TaskID !== undefined) {
        restore = terminal.onInterrupt(() => {
          restore(); // A second Ctrl-C ends the process, and the leader then removes the task.
          const stopped = client.call('POST /weft/runs/:id/stop', { id: TaskID });
          stopping = stopped.catch(() => lost.abort());
        });
      }
      if (Stdout !== undefined) terminal.writeRaw(Stdout);
      if (Stdout !== undefined && !terminal.isInteractive) damage ??= damageOf(Stdout);
      if (Stderr !== undefined) terminal.writeRawError(Stderr);
      if ((message.ExitCode ?? message.Error) !== undefined) result = message;
      await terminal.drained();
    }
  } finally {
    restore();
    await stopping;
  }
  if (stopping !== undefined) throw new CommanderError(INTERRUPTED, 'interrupted', '');
  const { ExitCode: code, Error: reason } = result;
  if (code === undefined) throw refused(`Cannot ${action}: ${reason}`);
  if (reason !== undefined) terminal.writeError(`weft: ${reason}\n`);
  if (damage !== undefined) {
    const advice = 'use "weft service exec", which carries any output unchanged';
    terminal.writeError(`weft: The command exited with ${code}, but ${damage}: ${advice}\n`);
  }
  if (code !== 0 || damage !== undefined) throw new CommanderError(code || 1, 'exit code', '');
}

/** Detects output that the task's log has changed. */
function damageOf(text: string): string | undefined {
  if (text.startsWith(MISSING_OUTPUT)) return 'a part of its output is missing';
  return text.includes('\uFFFD') ? 'bytes of its output were replaced by U+FFFD' : undefined;
}

/** Yields the leader's messages until the connection ends, breaks or falls silent. */
async function* messagesOf(
  chunks: AsyncIterable<Uint8Array>,
  lost: AbortController,
): AsyncGenerator<RunMessage, void> {
  const lines = new LineSplitter(MESSAGE_CHARS_MAX);
  const awaitNext = () => setTimeout(() => lost.abort(), SILENCE_MS);
  let timer = awaitNext();
  try {
    for await (const chunk of chunks) {
      clearTimeout(timer); // A slow reader of the output is no silence.
      for (const line of lines.take(chunk)) yield JSON.parse(line);
      timer = awaitNext();
    }
  } catch (error) {
    if (!(error instanceof HttpError) && !lost.signal.aborted) throw error;
  } finally {
    clearTimeout(timer);
  }
}
