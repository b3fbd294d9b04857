import { escapeControls } from '../../core/control-characters.ts';
import { countOf, shortId } from '../../core/phrases.ts';
import { mapConcurrently } from '../../core/promises.ts';
import { frameText, readFrames, STDERR } from '../../protocol/docker/docker-frames.ts';
import {
  type AgentClient,
  isNotFound,
  type LogsQuery,
  logsParameters,
  REQUESTS_AT_ONCE,
  unlessMissing,
} from '../common/agent-client.ts';
import { refused } from '../common/cli-error.ts';
import { type Cli, forEachTarget, type WeftCommand } from '../common/command.ts';
import type { Task } from '../common/docker-types.ts';
import { flag, type Parsed } from '../common/flags.ts';
import { pastTime, toEpochMs } from '../common/past-time.ts';
import { interruptible } from '../common/terminal.ts';
import { integer } from '../common/values.ts';
import { findTasks, isSelected, type TaskSelection } from './task-references.ts';
import { type Names, readNames, taskName } from './task-table.ts';

export const LOGS_FLAGS = [
  flag('-f, --follow', 'Follow the log output'),
  flag('-n, --tail <n>', "Number of lines to show from the end of each task's log", tail, 'all'),
  flag(
    '--since <time>',
    'Show logs since a timestamp (such as 2026-01-31T12:00:00Z) or a relative time (such as 10m)',
    pastTime,
  ),
  flag('--details', 'Show the attributes of each line, such as labels from the log driver'),
  flag('-t, --timestamps', 'Show timestamps'),
  flag('--no-task-ids', 'Do not include task IDs in the output'),
  flag('--no-resolve', 'Do not map IDs to names'),
  flag('--no-trunc', 'Do not truncate IDs'),
  flag('--raw', 'Do not prefix lines with the task and node'),
];
export type LogsOptions = Parsed<typeof LOGS_FLAGS>;

/** Interval and number of the checks for a task's exit, which the leader learns after the log's end. */
const END_POLL_MS = 250;
const END_POLLS_MAX = 40;

const HELP = `
Past lines come in the order of their time, by each node's clock. That also
holds with --follow, and for Docker's client. New lines then come as they
arrive. A silent log holds up the others for at most 5 s. A line on standard
error then says that its lines may be out of order.

For a service, --follow adds the tasks that start later, as in an update or
after a crash. Once all logs have ended, the command waits 5 s for a successor,
or until a task that is due has started. It fails if a task still runs at the
end of its log, as after a restart of the agent.

Examples:
  weft service logs --tail 20 web.1 db   the last 20 lines of each task
  weft service logs --follow --since 10m web
`;

export function addLogsCommand(service: WeftCommand, cli: Cli): void {
  service
    .command('logs')
    .description('Fetch the logs of services or tasks, merged by time')
    .argument('<service|task...>', 'Name or ID, or a slot such as web.1')
    .addFlags(LOGS_FLAGS)
    .explain({ help: HELP })
    .action(async (references: string[], options: LogsOptions) => {
      const sources: TaskSelection[] = [];
      await forEachTarget(references, async (reference) => {
        sources.push(await findTasks(cli.client(), reference, 'show the logs of'));
      });
      await showLogs(cli, sources, options);
    });
}

function tail(text: string): string {
  return text === 'all' ? text : String(integer(0)(text));
}

export async function showLogs(
  cli: Cli,
  sources: readonly TaskSelection[],
  options: LogsOptions,
): Promise<void> {
  const client = cli.client();
  const format = lineFormatter(client, await readNames(client, options.resolve), options);
  const chunks = await openLogs(client, sources, {
    follow: options.follow === true,
    timestamps: options.timestamps === true,
    tail: options.tail,
    ...(options.since === undefined
      ? {}
      : { since: Math.floor(toEpochMs(options.since, cli.terminal.epochMs()) / 1_000) }),
  });
  // Like `docker logs`, pass a program's colors and cursor movements through unescaped.
  const stdout = new LineWriter(format, (text) => cli.terminal.writeRaw(text));
  const stderr = new LineWriter(format, (text) => cli.terminal.writeRawError(text));
  try {
    for await (const frame of readFrames(chunks)) {
      const text = frameText(frame);
      const line = parseLogLine(text, options.timestamps === true);
      await (frame.type < STDERR ? stdout : stderr).write(text, line);
      await cli.terminal.drained();
    }
  } finally {
    stdout.endLine();
    stderr.endLine();
  }
  if (options.follow !== true) return;
  await interruptible(cli.terminal, (interrupt) => requireEnded(cli, sources, interrupt));
}

/** Fails if a followed log has ended before its task. The log of a stopping agent just ends. */
async function requireEnded(
  cli: Cli,
  sources: readonly TaskSelection[],
  interrupt: AbortSignal,
): Promise<void> {
  const service = [...new Set(sources.map(({ serviceId }) => serviceId))];
  const running = async (): Promise<Task[]> => {
    const tasks = (await unlessMissing(cli.client().tasks({ service }))) ?? [];
    return tasks.filter((task) => task.Status?.State === 'running' && isSelected(sources, task));
  };
  let left = await running();
  for (let poll = 0; poll < END_POLLS_MAX && left.length > 0; poll += 1) {
    await cli.terminal.sleep(END_POLL_MS, interrupt);
    if (interrupt.aborted) return;
    left = (await running()).filter((task) => left.some(({ ID }) => ID === task.ID));
  }
  if (left.length === 0) return;
  throw refused(
    `Cannot follow the log of ${countOf(left.length, 'running task')}: an agent or engine has stopped, run the command again`,
  );
}

/** Uses Docker's routes for one service or task, which an older leader has too. */
async function openLogs(
  client: AgentClient,
  sources: readonly TaskSelection[],
  query: LogsQuery,
): Promise<AsyncIterable<Uint8Array>> {
  const services = sources.flatMap(({ serviceId, tasks }) => (tasks ? [] : serviceId));
  const tasks = sources.flatMap((source) => source.tasks?.map(({ ID = '' }) => ID) ?? []);
  const [id = '', ...more] = [...services, ...tasks];
  if (more.length === 0)
    return await client.logs(tasks.length > 0 ? 'tasks' : 'services', id, query);
  try {
    return await client.stream('GET /weft/logs', {
      query: {
        ...logsParameters(query),
        services: services.join(',') || undefined,
        tasks: tasks.join(',') || undefined,
      },
    });
  } catch (cause) {
    if (!isNotFound(cause)) throw cause;
    await mapConcurrently(services, REQUESTS_AT_ONCE, (one) => client.service(one)); // A service may be what is missing.
    const remedy = "upgrade it, or name one service or one task's ID";
    throw refused(`Cannot merge several logs: the leader's weft is too old, ${remedy}`, { cause });
  }
}

type LineFormat = (text: string, line: LogLine) => Promise<string>;

/** Writer of one output stream. It joins the pieces of a long line, but never two tasks' output. */
class LineWriter {
  readonly #format: LineFormat;
  readonly #write: (text: string) => void;
  /** ID of the task whose line has no newline yet. */
  #openTaskId: string | undefined;

  constructor(format: LineFormat, write: (text: string) => void) {
    this.#format = format;
    this.#write = write;
  }

  async write(text: string, line: LogLine | undefined): Promise<void> {
    if (line !== undefined && line.taskId === this.#openTaskId) this.#write(line.message);
    else {
      this.endLine();
      this.#write(line === undefined ? text : await this.#format(text, line));
    }
    this.#openTaskId = text.endsWith('\n') ? undefined : (line?.taskId ?? '');
  }

  endLine(): void {
    if (this.#openTaskId !== undefined) this.#write('\n');
    this.#openTaskId = undefined;
  }
}

/** Returns a function that prefixes a line with `name.slot.id@node    | `, as Docker does. */
function lineFormatter(client: AgentClient, names: Names, options: LogsOptions): LineFormat {
  /** Prefixes by task ID. The cache is BOUNDED by the tasks that appear in the log. */
  const prefixes = new Map<string, string>();
  const prefixOf = async ({ taskId, nodeId }: LogLine): Promise<string> => {
    // The lines of a task that the history has dropped are still shown.
    const task = await unlessMissing(client.task(taskId));
    const id = options.trunc ? shortId(taskId) : taskId;
    const name = task && taskName(task, names) + (options.taskIds ? `.${id}` : '');
    return escapeControls(`${name ?? id}@${names.node(nodeId || (task?.NodeID ?? ''))}`);
  };
  return async (text: string, line: LogLine): Promise<string> => {
    const timestamp = line.timestamp === '' ? '' : `${line.timestamp} `;
    const { raw, details } = options;
    if (raw === true) return details === true ? text : timestamp + line.message;
    const prefix = prefixes.get(line.taskId) ?? (await prefixOf(line));
    prefixes.set(line.taskId, prefix);
    const attributes = details === true ? `${escapeControls(line.attributes.join(','))} ` : '';
    return `${timestamp}${prefix}    | ${attributes}${line.message}`;
  };
}

export interface LogLine {
  /** Timestamp of the log line in RFC 3339 format. Empty without `--timestamps`. */
  readonly timestamp: string;
  readonly taskId: string;
  readonly nodeId: string;
  /** Sorted `name=value` pairs of the line, without the IDs of the task, service and node. */
  readonly attributes: readonly string[];
  readonly message: string;
}

/** Parses Docker's `[timestamp ]key=value,key=value message`. Undefined without a task ID. */
export function parseLogLine(text: string, hasTimestamp: boolean): LogLine | undefined {
  const timestampLength = hasTimestamp ? text.indexOf(' ') : 0;
  const timestamp = text.slice(0, Math.max(0, timestampLength));
  const rest = hasTimestamp ? text.slice(timestampLength + 1) : text;
  const split = rest.indexOf(' ');
  const details = new Map(
    rest
      .slice(0, Math.max(0, split))
      .split(',')
      .map((field) => field.split('=', 2).map(decode))
      .map(([key = '', value = '']) => [key, value] as const),
  );
  const taskId = details.get('com.docker.swarm.task.id');
  if (taskId === undefined) return undefined;
  const nodeId = details.get('com.docker.swarm.node.id') ?? '';
  const attributes = [...details]
    .filter(([name]) => !/^com\.docker\.swarm\.(?:task|service|node)\.id$/.test(name))
    .map(([name, value]) => `${name}=${value}`)
    .sort();
  return { timestamp, taskId, nodeId, attributes, message: rest.slice(split + 1) };
}

/** Decodes a URL-escaped key or value, as Docker's client does (`ParseLogDetails`). */
function decode(text: string): string {
  try {
    return decodeURIComponent(text.replaceAll('+', ' '));
  } catch {
    return text; // Text with invalid percent-encoding stays unchanged.
  }
}
