import { hostname } from 'node:os';
import { CommanderError } from 'commander';
import { refused } from '../../../cli/common/cli-error.ts';
import type { Cli, WeftCommand } from '../../../cli/common/command.ts';
import { flag, type Parsed } from '../../../cli/common/flags.ts';
import { nonEmpty } from '../../../cli/common/values.ts';
import { formatOption, SHORT_FORMAT } from '../../../cli/output/format-flag.ts';
import { printObjects } from '../../../cli/output/output.ts';
import { countOf, shortList } from '../../../core/phrases.ts';
import { HttpError } from '../../../io/http/http-client.ts';
import type { DoctorFinding, DoctorReport } from '../../../protocol/messages/doctor-messages.ts';
import { DOCTOR_EXPLANATION } from './doctor-help.ts';

/** Timeout of `weft doctor`. All pairs of some hundred nodes take minutes. */
const DOCTOR_TIMEOUT_MS = 900_000;

/** Exit codes for findings. Code 1 means that the doctor could not run. */
const EXIT_CODES = { fault: 2, warning: 3 } as const;
/** Maximum number of names in a line of the summary. */
const NAMES_MAX = 5;

const DOCTOR_FLAGS = [
  flag('--node <node>', 'Test only this node and its paths to all other nodes', nonEmpty),
  flag('--all-pairs', 'Test every pair of nodes, even in a cluster of more than 33 nodes'),
  flag('--manager <host:port>', 'Before a join, test the connection to this manager', nonEmpty),
  formatOption(['json'], 'json', SHORT_FORMAT),
];
type DoctorOptions = Parsed<typeof DOCTOR_FLAGS>;

export function fillDoctor(command: WeftCommand, cli: Cli): void {
  command
    .addFlags(DOCTOR_FLAGS)
    .explain(DOCTOR_EXPLANATION)
    .action((options: DoctorOptions) => runDoctor(cli, options));
}

async function runDoctor(
  cli: Cli,
  { node, allPairs, manager, format }: DoctorOptions,
): Promise<void> {
  const query = { node, manager, allPairs: allPairs ? 'true' : undefined };
  const answer = cli.client().call('GET /weft/doctor', { query, timeoutMs: DOCTOR_TIMEOUT_MS });
  const report = (await answer.catch(explainFailure)) as DoctorReport;
  if (format !== undefined) await printObjects(cli.terminal, [report], format);
  else cli.terminal.write(formatReport(report));
  const [worst] = report.findings;
  if (worst !== undefined) throw new CommanderError(EXIT_CODES[worst.severity], 'findings', '');
}

/** Adds the missing prerequisites of this host to the error of an agent that does not run. */
async function explainFailure(error: unknown): Promise<never> {
  if (!(error instanceof HttpError) || error.detail.code !== 'UNREACHABLE') throw error;
  if (!['ENOENT', 'ECONNREFUSED'].includes(error.detail.systemCode)) throw error;
  const { missingPrerequisites } = await import('../../../io/linux/prerequisites.ts');
  const missing = await missingPrerequisites();
  if (missing.length === 0) throw error;
  const lines = missing.map(({ what, why, fix }) => `  ${what}: ${why}\n    ${fix}`);
  throw refused(`${error.message}, and ${hostname()} lacks\n${lines.join('\n')}`, { cause: error });
}

/** Formats the findings, followed by a summary of the tests. */
export function formatReport({ findings, hosts, missing, manager, paths }: DoctorReport): string {
  const lines = findings.flatMap(formatFinding);
  const examined = `Examined ${countOf(hosts.length, 'host')}: firewalls, addresses, kernel, disks`;
  if (paths === undefined) lines.push(`${examined}. This host is in no cluster.`);
  else lines.push(`${examined}, certificates, versions.`);
  if (manager) lines.push(`Tested the manager ${manager.address}: ${manager.ports.join(', ')}.`);
  if (paths !== undefined && paths.tested > 0) {
    const { tested, total, ports } = paths;
    const share = tested < total ? `${tested} of ${total} paths` : countOf(tested, 'path');
    lines.push(`Tested ${share} between nodes: ${ports.join(', ')}, packet sizes, loss, clocks.`);
    if (tested < total && missing.length === 0) lines.push('Use --all-pairs to test the rest.');
  }
  for (const [reason, nodes] of Map.groupBy(missing, (one) => one.reason)) {
    const names = nodes.map(({ name }) => name);
    lines.push(`Could not examine ${shortList(names, NAMES_MAX)}: ${reason}.`);
  }
  const faults = findings.filter(({ severity }) => severity === 'fault').length;
  const found = [countOf(faults, 'fault'), countOf(findings.length - faults, 'warning')];
  lines.push(findings.length === 0 ? 'Found no problem.' : `Found ${found.join(' and ')}.`);
  return lines.map((line) => `${line}\n`).join('');
}

function formatFinding({ severity, text, command, runOn }: DoctorFinding): string[] {
  return [
    `${severity.toUpperCase()}: ${text}`,
    `  Run on ${shortList(runOn, NAMES_MAX)}:`,
    `    ${command}`,
    '',
  ];
}
