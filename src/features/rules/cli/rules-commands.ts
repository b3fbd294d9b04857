import { CommanderError } from 'commander';
import type { Cli, WeftCommand } from '../../../cli/common/command.ts';
import { listFormat, printRecords } from '../../../cli/output/output.ts';
import { formatTable } from '../../../cli/output/table.ts';
import { withNodeId } from '../../../cli/service/task-references.ts';
import type { ListedRule, RuleCheck } from '../../../protocol/messages/rule-messages.ts';
import { HTTP_PROXY_NAME } from '../../../protocol/options/http-routes.ts';

/** Exit codes of `weft rules check`. 1 remains the code of an error. */
const EXIT_CODES: Readonly<Record<RuleCheck['result'], number>> = {
  allowed: 0,
  refused: 2,
  unreachable: 2,
  partly: 3,
};

interface Flags {
  readonly format?: string;
}

const CHECK_HELP = `
The command uses the rules that this node knows, and needs no manager.

Exit codes:
  0   The traffic is allowed.
  1   The command has failed.
  2   The traffic is refused, or the two sides share no network.
  3   Only a part of the traffic is allowed.
`;

export function fillRules(command: WeftCommand, cli: Cli): void {
  command
    .command('ls')
    .alias('list')
    .description("List the traffic rules; a service's first matching rule decides")
    .argument('[service]', 'Show only the rules that protect this service')
    .addFlags(listFormat())
    .action(async (service: string | undefined, { format }: Flags) => {
      const { rules = [] } = await cli.client().call('GET /weft/rules', { query: { service } });
      await printRecords(cli.terminal, rules as readonly ListedRule[], format, formatRuleList);
    });
  command
    .command('check')
    .description('Explain whether a client may reach a service')
    .argument('<from>', 'Client: a service, task, container or address, or "outside" or "hosts"')
    .argument('<to>', 'Service or task, with optional ports: db, db:5432, db:53/udp or db:ping')
    .addFlags(listFormat())
    .explain({ help: CHECK_HELP })
    .action(async (from: string, target: string, { format }: Flags) => {
      const [, to = target, ports] = /^([^:]*):(.*)$/s.exec(target) ?? [];
      const client = cli.client();
      const query = {
        from: await withNodeId(client, from),
        to: await withNodeId(client, to),
        ports,
      };
      const check = (await client.call('GET /weft/rules/check', { query })) as RuleCheck;
      await printRecords(cli.terminal, [check], format, () => formatCheck(check));
      const code = EXIT_CODES[check.result];
      if (code !== 0) throw new CommanderError(code, 'weft.rules', check.result);
    });
}

function formatRuleList(rules: readonly ListedRule[]): string {
  const rows = rules.map(({ to, mode, action, from, isUnmatched, ports, name }) => [
    ...[to, mode, action, isUnmatched ? unmatched(from) : from, ports, name],
  ]);
  return formatTable(['TO', 'MODE', 'ACTION', 'FROM', 'PORTS', 'NAME'], rows);
}

function formatCheck({ result, explanation, command, composeEdit }: RuleCheck): string {
  const goal = {
    allowed: 'refuse',
    refused: 'allow',
    partly: 'allow all of',
    unreachable: 'carry',
  }[result];
  const step = composeEdit ?? command;
  const advice = step === undefined ? [] : ['', `To ${goal} this traffic:`, `  ${step}`];
  return [...explanation, ...advice].map((line) => `${line}\n`).join('');
}

function unmatched(from: string): string {
  const isProxy = from.split(':').at(-1) === HTTP_PROXY_NAME;
  return `${from} (${isProxy ? 'never matches, use outside' : 'not found'})`;
}
