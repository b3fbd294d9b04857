import { shellCommand } from '../../core/shell-words.ts';
import { HOST_DEVICE } from '../host-network/host-interface.ts';
import type { DroppingRule, FirewallDrop } from './doctor-facts.ts';
import { groupsOf, type HostProblem, listWords } from './finding-words.ts';

/** Describes each rule that drops weft's traffic on one host, with a command that ends the drops. */
export function firewallProblems(drops: readonly FirewallDrop[]): HostProblem[] {
  return groupsOf(drops, ({ rule }) => ruleKey(rule)).map((same) => {
    const [{ rule, when }] = same;
    const traffic = groupsOf(same, kindOf).map((ofKind) => {
      const ports = listWords(ofKind.map(({ port }) => port).sort());
      return ofKind[0].role === 'router' ? kindOf(ofKind[0]) : `${kindOf(ofKind[0])} ${ports}`;
    });
    const share = { always: '', likely: '', sometimes: 'some ', large: 'large ' }[when];
    const command = share === '' ? allowCommand(rule, same) : deleteCommand(rule);
    const text = `${describe(rule)} drops ${share}${traffic.join(', and ')}`;
    return { severity: 'fault', code: 'firewall', text, command };
  });
}

/** Returns a key that is equal for the drops of one rule. */
export function ruleKey({ program, family, table, chain, number }: DroppingRule): string {
  return JSON.stringify([program, family, table, chain, number]);
}

function kindOf({ role, isReply }: FirewallDrop): string {
  if (role === 'router') return 'forwarded packets of published ports';
  const way = (role === 'client') === isReply ? 'incoming' : 'outgoing';
  return isReply ? `${way} replies from` : `${way} packets to`;
}

function describe({ program, owner, family, table, chain, number }: DroppingRule): string {
  const isNft = program === 'nft';
  const numbered = isNft ? `the rule with handle ${number}` : `rule ${number}`;
  const place = isNft ? `nftables table ${family} ${table}` : `${program} table ${table}`;
  const rule = `${number === undefined ? 'the policy' : numbered} of chain ${chain} in ${place}`;
  return owner === undefined ? rule : `${owner} (${rule})`;
}

function deleteCommand({ program, family, table, chain, number }: DroppingRule): string {
  if (number === undefined) {
    const nft = ['nft', 'list', 'chain', family, table, chain];
    return shellCommand(program === 'nft' ? nft : [program, '-t', table, '-S', chain]);
  }
  const nft = ['nft', 'delete', 'rule', family, table, chain, 'handle', `${number}`];
  return shellCommand(program === 'nft' ? nft : [program, '-t', table, '-D', chain, `${number}`]);
}

/** Returns commands that accept the traffic: by the rule's front end, or at the base chain's start. */
function allowCommand(rule: DroppingRule, drops: readonly FirewallDrop[]): string {
  const commands = drops.flatMap(
    (drop) => frontEndCommands(rule, drop) ?? [insertCommand(rule, drop)],
  );
  const reload = commands.some(([program]) => program === 'firewall-cmd');
  const lines = [...commands, ...(reload ? [['firewall-cmd', '--reload']] : [])].map(shellCommand);
  return [...new Set(lines)].join(' && ');
}

function frontEndCommands(
  { owner, chain }: DroppingRule,
  { role, isReply, port }: FirewallDrop,
): string[][] | undefined {
  if (isReply) return undefined;
  if (owner === 'ufw' && /^(ufw|[A-Z]+$)/.test(chain)) {
    const ufw = role === 'router' ? ['ufw', 'route'] : ['ufw'];
    const traffic = { router: ['out', 'on', HOST_DEVICE], client: ['out', port], server: [port] };
    const allow = [...ufw, 'allow', ...traffic[role]];
    // `prepend` overrides a broader rule, but does not replace a rule for the same traffic.
    return chain.includes('-user-') ? [allow.toSpliced(ufw.length, 0, 'prepend'), allow] : [allow];
  }
  if (owner !== 'firewalld' || role !== 'server' || chain.endsWith('_deny')) return undefined;
  const zone = /^filter_IN_([^_]+)$/.exec(chain)?.[1];
  return [
    ['firewall-cmd', '--permanent', ...(zone ? [`--zone=${zone}`] : []), `--add-port=${port}`],
  ];
}

function insertCommand(
  { program, family, table, baseChain }: DroppingRule,
  { role, isReply, port }: FirewallDrop,
): string[] {
  const [number = '', protocol = ''] = port.split('/');
  const isNft = program === 'nft';
  const byPort = isNft ? [protocol, 'dport', number] : ['-p', protocol, '--dport', number];
  const byDevice = [isNft ? 'oifname' : '-o', HOST_DEVICE];
  const byState = isNft
    ? ['ct', 'state', 'established']
    : ['-m', 'conntrack', '--ctstate', 'ESTABLISHED'];
  const request = role === 'router' ? byDevice : byPort;
  const match = isReply ? byState : request;
  if (isNft) return ['nft', 'insert', 'rule', family, table, baseChain, ...match, 'accept'];
  return [program, '-t', table, '-I', baseChain, ...match, '-j', 'ACCEPT'];
}
