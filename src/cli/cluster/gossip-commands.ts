import type { Cli, WeftCommand } from '../common/command.ts';
import {
  type Column,
  type ListOptions,
  listFormat,
  ONLY_IDS,
  printList,
} from '../output/output.ts';
import { fillGossipKey } from './gossip-key-commands.ts';

const MEMBER_COLUMNS: readonly Column[] = [
  ['NAME', 'Name'],
  ['ID', 'ID'],
  ['ADDRESS', 'Address'],
  ['STATE', 'State'],
  ['INCARNATION', 'Incarnation'],
  ['PROTOCOL', 'Protocol'],
  ['TAGS', 'Tags'],
];

export function fillGossip(gossip: WeftCommand, cli: Cli): void {
  gossip
    .command('members')
    .description('List the gossip members that this node knows')
    .addFlags(ONLY_IDS, listFormat())
    .action((options: ListOptions) => listMembers(cli, options));
  const key = gossip.command('key').description('Manage gossip encryption keys');
  fillGossipKey(key, cli);
}

async function listMembers(cli: Cli, options: ListOptions): Promise<void> {
  const { members = [] } = await cli.client().call('GET /weft/gossip/members');
  const rows = members.map((member) => ({
    Address: member.address ?? '',
    ID: member.id ?? '',
    Incarnation: String(member.incarnation ?? ''),
    Name: member.name ?? '',
    Protocol: String(member.protocol ?? ''),
    State: member.state ?? '',
    Tags: Object.entries(member.tags ?? {})
      .map(([tag, value]) => `${tag}=${value}`)
      .join(','),
  }));
  printList(cli.terminal, MEMBER_COLUMNS, rows, options);
}
