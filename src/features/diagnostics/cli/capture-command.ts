import { randomUUID } from 'node:crypto';
import { stat } from 'node:fs/promises';
import { dirname, resolve } from 'node:path';
import type { FailedTaskList } from '../../../cli/common/api-types.ts';
import { refused, usageError } from '../../../cli/common/cli-error.ts';
import type { Cli, WeftCommand } from '../../../cli/common/command.ts';
import { flag, type Parsed } from '../../../cli/common/flags.ts';
import { duration, integer, nonEmpty } from '../../../cli/common/values.ts';
import { age, listFormat, printRecords } from '../../../cli/output/output.ts';
import { formatTable } from '../../../cli/output/table.ts';
import { withNodeId } from '../../../cli/service/task-references.ts';
import { missingSentence, shortId } from '../../../core/phrases.ts';
import { replaceFile } from '../../../io/replace-file.ts';
import { CaptureBlocks } from './capture-blocks.ts';
import { CAPTURE_EXPLANATION } from './capture-help.ts';

/** Minimum and maximum number of bytes to capture per frame. The minimum is one Ethernet header. */
const SNAPLEN_MIN = 14;
const SNAPLEN_MAX = 262_144;
const SINCE_MS_MAX = 600_000;

const CAPTURE_FLAGS = [
  flag('--peer <node|address>', 'Capture only frames to or from this node', nonEmpty),
  flag('--task <task>', 'Capture only frames that this task sends or receives', nonEmpty),
  flag(
    '-s, --snaplen <bytes>',
    `Capture at most this many bytes of each frame, from ${SNAPLEN_MIN} to ${SNAPLEN_MAX} (default: ${SNAPLEN_MAX})`,
    integer(SNAPLEN_MIN, SNAPLEN_MAX),
  ),
  flag('-c, --count <n>', 'Stop after this many frames', integer(1)),
  flag('--duration <time>', 'Stop after this time, such as 30s', duration),
  flag(
    '--since <time>',
    'Fetch the headers that all nodes have recorded in this time, such as 60s, and at most 10m',
    duration,
  ),
  flag('--service <service>', 'With --since: only packets of this service', nonEmpty),
  flag('--node <node>', 'With --since: only packets that this node has recorded', nonEmpty),
  flag('--failed <task>', 'Fetch the headers that are kept for a failed task', nonEmpty),
  flag('--list-failed', 'List the failed tasks whose headers are kept'),
  flag('-w, --output <file>', 'Write to this file instead of standard output', nonEmpty),
  listFormat(),
];
type CaptureOptions = Parsed<typeof CAPTURE_FLAGS>;

/** Options that each way of using the command accepts. All but `live` are options themselves. */
const MODES: Readonly<Record<string, readonly string[]>> = {
  since: ['network', 'task', 'service', 'node', 'output'],
  failed: ['output'],
  listFailed: ['format'],
  live: ['network', 'peer', 'task', 'snaplen', 'count', 'duration', 'output'],
};

export function fillCapture(command: WeftCommand, cli: Cli): void {
  command
    .argument('[network]', 'Network name or ID; optional with --since')
    .addFlags(CAPTURE_FLAGS)
    .explain(CAPTURE_EXPLANATION)
    .action(async (network: string | undefined, options: CaptureOptions) => {
      checkOptions({ ...options, network });
      if (options.listFailed) await listFailed(cli, options.format);
      else if (options.since === undefined && network !== undefined) {
        await captureLive(cli, network, options);
      } else await fetchRecorded(cli, network, options);
    });
}

function checkOptions(options: CaptureOptions & { readonly network: string | undefined }): void {
  const given = Object.entries(options).flatMap(([name, value]) =>
    value === undefined ? [] : name,
  );
  const mode = Object.keys(MODES).find((name) => given.includes(name)) ?? 'live';
  const other = given.find((name) => name !== mode && !MODES[mode]?.includes(name));
  if (other !== undefined && mode !== 'live') {
    throw usageError(
      `Cannot use ${flagOf(other)} together with ${flagOf(mode)}: expected one of them`,
    );
  }
  if (other !== undefined) {
    const needed = other === 'format' ? '--list-failed' : '--since';
    throw usageError(`Cannot use ${flagOf(other)} in a live capture: expected ${needed}`);
  }
  if (mode === 'live' && options.network === undefined) {
    throw usageError(
      "Missing required argument 'network': expected a network, --since or --failed",
    );
  }
  if (options.peer !== undefined && options.task !== undefined) {
    throw usageError('Cannot use --peer together with --task: expected one of them');
  }
  if (options.duration === 0) throw usageError('Cannot use --duration 0: expected a longer time');
  const { since } = options;
  if (since !== undefined && (since <= 0 || since > SINCE_MS_MAX * 1e6)) {
    throw usageError(`Cannot use --since ${since / 1e9}s: expected a time from 1ms to 10m`);
  }
}

function flagOf(option: string): string {
  if (option === 'network') return 'a network';
  return `--${option.replace(/[A-Z]/, (letter) => `-${letter.toLowerCase()}`)}`;
}

async function captureLive(cli: Cli, network: string, options: CaptureOptions): Promise<void> {
  const { peer, snaplen, count } = options;
  const path = await outputPath(cli, options, `weft capture ${network}`);
  const client = cli.client();
  const id = randomUUID();
  const durationMs = options.duration === undefined ? undefined : Math.ceil(options.duration / 1e6);
  const task = await withNodeId(client, options.task);
  const query = { network, peer, task, snaplen, count, durationMs };
  const ended = new AbortController();
  const chunks = await client.stream('GET /weft/capture', {
    query: { id, ...query },
    signal: ended.signal,
  });
  const restore = cli.terminal.onInterrupt(() => {
    restore(); // A second Ctrl-C exits without waiting for the agent.
    client.call('POST /weft/capture/:id/end', { id }).catch(() => {}); // Ignore errors: the capture may have ended.
  });
  const blocks = await save(cli, chunks, path, ended).finally(restore);
  cli.terminal.writeError(`${blocks.frames} frames captured, ${blocks.dropped} dropped\n`);
}

async function fetchRecorded(
  cli: Cli,
  network: string | undefined,
  options: CaptureOptions,
): Promise<void> {
  const { failed, service, task, node, since = 0 } = options;
  const sinceMs = Math.ceil(since / 1e6);
  const example = failed === undefined ? `--since ${sinceMs / 1_000}s` : `--failed ${failed}`;
  const path = await outputPath(cli, options, `weft capture ${example}`);
  const client = cli.client();
  const ended = new AbortController();
  const chunks = await (failed === undefined
    ? client.stream('GET /weft/recorder/packets', {
        query: { sinceMs, network, service, task: await withNodeId(client, task), node },
        signal: ended.signal,
      })
    : client.stream('GET /weft/recorder/failed/packets', {
        query: { task: await withNodeId(client, failed) },
        signal: ended.signal,
      }));
  const restore = cli.terminal.onInterrupt(() => {
    restore();
    ended.abort(refused('Cannot complete the capture: it was interrupted'));
  });
  const blocks = await save(cli, chunks, path, ended).finally(restore);
  cli.terminal.writeError([...blocks.notes, `${blocks.frames} packets`, ''].join('\n'));
}

/** Returns the absolute path of the output file, or undefined for standard output. */
async function outputPath(
  { terminal }: Cli,
  { output = '-' }: CaptureOptions,
  command: string,
): Promise<string | undefined> {
  if (output === '-') {
    if (!terminal.isInteractive) return undefined;
    throw refused(
      'Cannot write a capture to a terminal: send it to a program, as in ' +
        `"${command} | wireshark -k -i -", or to a file`,
    );
  }
  const path = resolve(terminal.directory, output);
  const [file, folder] = await Promise.all(
    [path, dirname(path)].map((one) => stat(one).catch(() => undefined)),
  );
  // The finished file replaces the old one, which must not happen to a device or a pipe.
  if (folder?.isDirectory() === true && file?.isFile() !== false) return path;
  throw usageError(`Cannot write to ${output}: expected a regular file in an existing directory`);
}

/**
 * Writes whole pcapng blocks to standard output, or to a file that appears only when complete.
 *
 * @param request - Controller of the request for `chunks`. An unread response would keep the process alive.
 */
async function save(
  { terminal }: Cli,
  chunks: AsyncIterable<Uint8Array>,
  path: string | undefined,
  request: AbortController,
): Promise<CaptureBlocks> {
  const blocks = new CaptureBlocks();
  async function* wholeBlocks(): AsyncGenerator<Uint8Array> {
    for await (const chunk of chunks) yield blocks.push(chunk);
  }
  if (path !== undefined) {
    await replaceFile(path, wholeBlocks()).catch((cause: NodeJS.ErrnoException) => {
      request.abort();
      if (cause.syscall === undefined) throw cause;
      throw refused(`Cannot write to ${path}: ${cause.message}`, { cause });
    });
  } else {
    for await (const bytes of wholeBlocks()) {
      terminal.writeBytes(bytes);
      await terminal.drained();
    }
  }
  return blocks;
}

async function listFailed(cli: Cli, format: string | undefined): Promise<void> {
  const { terminal } = cli;
  const { tasks = [], missing = [] } = await cli.client().call('GET /weft/recorder/failed');
  await printRecords(terminal, tasks, format, () => formatFailed(tasks, terminal.epochMs()));
  for (const node of missing) terminal.writeError(`${missingSentence(node)}\n`);
}

function formatFailed(tasks: NonNullable<FailedTaskList['tasks']>, nowMs: number): string {
  const rows = tasks.map(({ taskId = '', task = '', node = '', failedAtMs = 0, packets = 0 }) => [
    shortId(taskId),
    task,
    node,
    age(new Date(failedAtMs).toISOString(), nowMs),
    String(packets),
  ]);
  return formatTable(['ID', 'NAME', 'NODE', 'FAILED', 'PACKETS'], rows);
}
