// Implements the mode of `weft flows` that queries the flow records of the whole cluster.
import { InvalidArgumentError } from 'commander';
import { queryFlag } from '../../../cli/common/agent-client.ts';
import { refused, usageError } from '../../../cli/common/cli-error.ts';
import type { Cli, WeftCommand } from '../../../cli/common/command.ts';
import { pastTime, toEpochMs } from '../../../cli/common/past-time.ts';
import { printRecords } from '../../../cli/output/output.ts';
import { withNodeId } from '../../../cli/service/task-references.ts';
import { readLines } from '../../../core/json-lines.ts';
import type { FlowQueryResult } from '../../../protocol/messages/flow-messages.ts';
import {
  type FlowTerms,
  formatFlowTerms,
  OUTCOME_TERMS,
  type OutcomeTerm,
  parseTermValues,
  VALUE_TERMS,
  type ValueTerm,
} from '../../../protocol/messages/flow-terms.ts';
import { FLOWS_LIMIT_MAX } from '../../../protocol/messages/recorded-flow.ts';
import { RecordTable } from './record-table.ts';

/** Default number of records without `--since`. */
const LIMIT_DEFAULT = 100;
/** Maximum length of one line of the agent's response. */
const LINE_CHARS_MAX = 256 * 1024 * 1024;
/** Maximum age that `--since` passes on: 100 days, which a duration can still express. */
const SINCE_MS_MAX = 100 * 86_400_000;

type FlagTerm = Exclude<ValueTerm, 'network' | 'since'>;

const TERM_FLAGS: Readonly<Record<FlagTerm, readonly [value: string, help: string]>> = {
  from: ['source', 'Show flows from this source'],
  to: ['destination', 'Show flows to this destination, or to this VIP'],
  with: ['endpoint', 'Show flows from or to this endpoint'],
  node: ['node', 'Show flows that begin, end or enter on this node'],
  port: ['port', 'Show flows to this target port or published port, such as 80 or 8000-8099'],
  protocol: ['protocol', 'Show flows of this protocol: tcp, udp or icmp'],
  end: [
    'end',
    'Show flows that ended in this way, such as closed, rejected or unanswered, or that are open',
  ],
  rule: ['rule', 'Show flows that this rule decided, as the column REASON names it'],
  id: ['id', 'Show the flow with this "id" of the JSON output'],
};
const OUTCOME_FLAGS: Readonly<Record<OutcomeTerm, string>> = {
  accepted: 'Show flows that weft accepted',
  refused: 'Show flows that weft refused',
  failed: 'Show flows that the server rejected or did not answer',
  trial: 'Show flows that a rule on trial would refuse',
};

/** Flags that select the records of the cluster instead of this node's connections. */
export type RecordFlags = { readonly [Term in FlagTerm]?: readonly string[] } & {
  readonly [Name in OutcomeTerm | 'history' | 'follow']?: boolean;
} & { readonly since?: string };

/** Flags that both modes of `weft flows` have. */
export interface SharedFlags {
  readonly network?: string | undefined;
  readonly task?: string | undefined;
  readonly service?: string | undefined;
  readonly limit?: number | undefined;
  readonly format?: string | undefined;
}

export function addRecordFlags(command: WeftCommand): void {
  command
    .optionsGroup('Options that query the records of the whole cluster:')
    .option(
      '--history',
      'Show the newest records; needed only without another option of this group',
    )
    .option('-f, --follow', 'Show new records until Ctrl-C')
    .option(
      '--since <time>',
      'Show records since this time, such as 2026-01-31T12:00:00Z or 10m',
      pastTime,
    );
  for (const term of VALUE_TERMS) {
    if (term === 'network' || term === 'since') continue;
    const [value, help] = TERM_FLAGS[term];
    const parse = (text: string, earlier: readonly string[] | undefined) =>
      termValues(term, text, earlier, (expected) => new InvalidArgumentError(expected));
    command.option(`--${term} <${value}>`, help, parse);
  }
  for (const outcome of OUTCOME_TERMS) command.option(`--${outcome}`, OUTCOME_FLAGS[outcome]);
}

export function wantsRecords(flags: RecordFlags): boolean {
  const names = ['history', 'follow', ...OUTCOME_TERMS, ...VALUE_TERMS] as const;
  return names.some((name) => name !== 'network' && Boolean(flags[name]));
}

/** Prints the matching records of all nodes. Notices go to standard error. */
export async function showRecords(cli: Cli, flags: RecordFlags & SharedFlags): Promise<void> {
  const { terminal } = cli;
  const follow = flags.follow === true;
  const withoutSince = follow ? 0 : LIMIT_DEFAULT;
  const limit = flags.limit ?? (flags.since === undefined ? withoutSince : FLOWS_LIMIT_MAX);
  if (limit > FLOWS_LIMIT_MAX) {
    throw usageError(
      `Cannot use --limit ${limit} for records: expected at most ${FLOWS_LIMIT_MAX}`,
    );
  }
  const terms = formatFlowTerms(await withNodeIds(cli, termsOf(flags, terminal.epochMs())));
  const table = new RecordTable(follow);
  const interrupted = new AbortController();
  const restore = terminal.onInterrupt(() => {
    restore(); // A second Ctrl-C exits even if the reader of the output is stuck.
    interrupted.abort();
  });
  try {
    const sent = { query: { terms, limit, follow: queryFlag(follow) }, signal: interrupted.signal };
    const chunks = await cli.client().stream('GET /weft/flows/records', sent);
    for await (const line of readLines(ReadableStream.from(chunks).getReader(), LINE_CHARS_MAX)) {
      const { flows, hasMore, notices } = JSON.parse(line) as FlowQueryResult;
      await printRecords(terminal, flows, flags.format, (all) => table.format(all));
      for (const { message } of notices) terminal.writeError(`${message}\n`);
      if (hasMore && limit > 0) terminal.writeError(moreHint(limit));
      await terminal.drained();
    }
    if (follow) throw refused('Cannot follow the flows any longer: this node has stopped');
  } catch (error) {
    if (!interrupted.signal.aborted) throw error;
  } finally {
    restore();
  }
}

async function withNodeIds(cli: Cli, given: FlowTerms): Promise<FlowTerms> {
  const terms = { ...given };
  for (const side of ['from', 'to', 'with'] as const) {
    const names = given[side]?.map((name) => withNodeId(cli.client(), name));
    if (names !== undefined) terms[side] = await Promise.all(names);
  }
  return terms;
}

function moreHint(limit: number): string {
  const remedy = limit < FLOWS_LIMIT_MAX ? 'raise --limit, or add a filter' : 'add a filter';
  return `There are more than ${limit} records: ${remedy}\n`;
}

function termsOf(flags: RecordFlags & SharedFlags, nowMs: number): FlowTerms {
  const { network, service, task, since, ...rest } = flags;
  const shared = (flag: string, term: ValueTerm, text = '', earlier?: readonly string[]) => {
    const fail = (expected: string) =>
      usageError(`Cannot use --${flag} ${JSON.stringify(text)}: ${expected}`);
    return text === '' ? {} : { [term]: termValues(term, text, earlier, fail) };
  };
  const ageMs = since === undefined ? undefined : nowMs - toEpochMs(since, nowMs);
  return {
    ...rest,
    ...shared('network', 'network', network),
    ...shared('service', 'to', service, flags.to),
    ...shared('task', 'with', task, flags.with),
    ...(ageMs !== undefined && {
      since: [`${Math.ceil(Math.min(Math.max(ageMs, 0), SINCE_MS_MAX))}ms`],
    }),
    outcomes: OUTCOME_TERMS.filter((outcome) => flags[outcome]),
  };
}

function termValues(
  term: ValueTerm,
  text: string,
  earlier: readonly string[] | undefined,
  fail: (expected: string) => Error,
): readonly string[] {
  try {
    return parseTermValues(term, text, earlier);
  } catch (error) {
    throw error instanceof RangeError ? fail(String(error.cause)) : error;
  }
}
