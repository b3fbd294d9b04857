import { escapeControls } from '../../core/control-characters.ts';
import { sortedEntries } from '../../core/go-template/format.ts';
import { parseExactJson } from '../../core/int64.ts';
import { readLines } from '../../core/json-lines.ts';
import { refused } from '../common/cli-error.ts';
import type { Cli, WeftCommand } from '../common/command.ts';
import { filterOption, toFilters } from '../common/filters.ts';
import { flag, type Parsed } from '../common/flags.ts';
import { pastTime, toEpochMs } from '../common/past-time.ts';
import { formatOption, writeObjects } from '../output/format-flag.ts';

/** Exceeds any event, whose largest part is a container's labels. */
const LINE_CHARS_MAX = 4 * 1024 * 1024;

/** Kinds of objects that a filter selects by name or ID. */
const OBJECTS = 'service node network secret config container image volume plugin daemon'.split(
  ' ',
);
/** Actions of weft and of the engine (moby `api/types/events`). */
const ACTIONS = [
  'archive-path attach checkpoint commit connect copy create delete destroy detach die disable',
  'disconnect enable exec_create exec_detach exec_die exec_start export extract-to-dir',
  'health_status import kill load mount oom pause prune pull push reload remove rename resize',
  'restart run save start stop tag top unmount unpause untag update',
].flatMap((line) => line.split(' '));
/** Valid filter values. The API accepts any value, as Docker does, so a typo would match nothing. */
const FILTER_VALUES = {
  type: [...OBJECTS, 'builder', 'address', 'address-pool'],
  event: ACTIONS,
  scope: ['swarm', 'local'],
};

const EVENTS_FLAGS = [
  flag(
    '--since <time>',
    'Also show past events since this time, such as 2026-01-31T12:00:00Z or 10m',
    pastTime,
  ),
  flag('--until <time>', 'Show events until this time, and then exit', pastTime),
  filterOption([...Object.keys(FILTER_VALUES), 'label', ...OBJECTS], undefined, FILTER_VALUES),
  formatOption(['json'], 'json (one object per line)'),
];
type EventsOptions = Parsed<typeof EVENTS_FLAGS>;

/** Docker's `EventMessage`. */
interface EventMessage {
  readonly Type?: string;
  readonly Action?: string;
  readonly Actor?: { readonly ID?: string; readonly Attributes?: Readonly<Record<string, string>> };
  readonly timeNano?: number | bigint;
}

const HELP = `
The flags are those of "docker events", and times are in UTC. A manager shows
the changes of nodes, services, networks, secrets, configs and addresses, and
keeps the last 256 in memory. Every host adds the events of its own engine. As
in Swarm, a task's failure is no event of the cluster; weft's Prometheus alerts
cover it. Without --until, the command fails when the agent stops.

An update of a node has the old and the new "state", "availability", "role" or
"message". Its attribute "changed" lists the other parts that differ: "labels",
"hostname", "version", "resources", "engine" or "tls".

Events show *** for the arguments of a task's commands and health checks, for
the values of its container's labels, and for an image that holds a secret.

Examples:
  weft events --since 1h --filter type=node
  weft events --filter service=web --format '{{json .Actor.Attributes}}'
`;

export function fillEvents(command: WeftCommand, cli: Cli): void {
  command
    .addFlags(EVENTS_FLAGS)
    .explain({ help: HELP })
    .action((options: EventsOptions) => showEvents(cli, options));
}

async function showEvents({ client, terminal }: Cli, options: EventsOptions): Promise<void> {
  const { format } = options;
  const nowMs = terminal.epochMs();
  const [since, until] = [options.since, options.until].map((text) =>
    text === undefined ? undefined : (Math.max(0, toEpochMs(text, nowMs)) / 1_000).toFixed(3),
  );
  const chunks = await client().events({ since, until }, toFilters(options.filter));
  const reader = ReadableStream.from(chunks).getReader();
  try {
    for await (const line of readLines(reader, LINE_CHARS_MAX)) {
      const event = parseExactJson(line) as EventMessage;
      if (format === undefined) terminal.write(`${escapeControls(formatEvent(event))}\n`);
      else if (format === 'json') terminal.write(`${line}\n`);
      else await writeObjects(terminal, [event], format, event.Actor?.Attributes);
      await terminal.drained();
    }
  } finally {
    reader.cancel().catch(() => {}); // An open response would keep the process alive.
  }
  if (until === undefined)
    throw refused('Cannot follow the events any longer: the agent ended them');
}

/** Formats an event as `docker events` does, but in UTC. */
function formatEvent({ Type = '', Action = '', Actor = {}, timeNano = 0 }: EventMessage): string {
  const time = new Date(Math.round(Number(timeNano) / 1e6)).toISOString();
  const pairs = sortedEntries(Actor.Attributes ?? {}).map(([name, value]) => `${name}=${value}`);
  const attributes = pairs.length === 0 ? '' : ` (${pairs.join(', ')})`;
  return `${time} ${Type} ${Action} ${Actor.ID ?? ''}${attributes}`;
}
