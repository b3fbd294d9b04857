import { shellCommand } from '../../../core/shell-words.ts';
import { DNS_PORT } from '../../../dataplane/host-networks.ts';
import { HOST_DEVICE } from '../../../node/host-network/host-interface.ts';
import type {
  DroppingRule,
  FirewallDrop,
  MemberFacts,
} from '../../../protocol/messages/doctor-examination.ts';
import { groupsOf, type HostProblem, listWords } from './finding-words.ts';

/** Words for the traffic of a role that needs no port numbers. */
const TRAFFIC: Partial<Record<FirewallDrop['role'], string>> = {
  router: 'forwarded packets of published ports',
  resolver: `the DNS lookups of tasks on ${HOST_DEVICE}`,
};
/** Zone of firewalld for the host interface, as in packaging/firewall. */
const OWN_ZONE = 'weft';

/** Describes each rule that drops weft's traffic on one host, with a command that ends the drops. */
export function firewallProblems(
  drops: readonly FirewallDrop[],
  severityOf: (ofRule: readonly FirewallDrop[]) => HostProblem['severity'] = () => 'fault',
): HostProblem[] {
  return groupsOf(drops, ({ rule }) => ruleKey(rule)).map((same) => {
    const [{ rule, when }] = same;
    const traffic = groupsOf(same, kindOf).map((ofKind) => {
      const ports = listWords(ofKind.map(({ port }) => port).sort());
      return TRAFFIC[ofKind[0].role] ?? `${kindOf(ofKind[0])} ${ports}`;
    });
    const share = { always: '', likely: '', sometimes: 'some ', large: 'large ' }[when];
    const command = share === '' ? allowCommand(rule, same) : deleteCommand(rule);
    const reason = same.some(({ needsTracking }) => needsTracking)
      ? '. VXLAN is untracked, so the rule for the state "new" does not match it'
      : '';
    const locals = listWords(same.flatMap(({ localAddresses = [] }) => localAddresses).sort());
    const translation =
      locals &&
      `. The rules admit the advertised addresses, but on this host the packets have local ones: ${locals}`;
    const text = `${describe(rule)} drops ${share}${traffic.join(', and ')}${reason}${translation}`;
    return { severity: severityOf(same), code: 'firewall', text, command };
  });
}

/** Returns the drops that explain silent lookups. No test uses TCP, so its drop must be certain. */
export function lookupDrops({ lookups }: MemberFacts): readonly FirewallDrop[] {
  const { unanswered = [], drops = [] } = lookups ?? {};
  if (unanswered.length > 0) return drops;
  return drops.filter(({ port, when }) => port.endsWith('/tcp') && when === 'always');
}

/** Returns a key that is equal for the drops of one rule. */
export function ruleKey({ program, family, table, chain, number }: DroppingRule): string {
  return JSON.stringify([program, family, table, chain, number]);
}

function kindOf({ role, isReply }: FirewallDrop): string {
  const way = (role === 'client') === isReply ? 'incoming' : 'outgoing';
  return TRAFFIC[role] ?? (isReply ? `${way} replies from` : `${way} packets to`);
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

/** Returns commands that accept the traffic: by the rule's front end, or by a new rule. */
function allowCommand(rule: DroppingRule, drops: readonly FirewallDrop[]): string {
  const lines = drops.flatMap(
    (drop) => frontEndCommands(rule, drop) ?? shellCommand(insertCommand(rule, drop)),
  );
  if (lines.some((line) => line.startsWith('firewall-cmd'))) lines.push('firewall-cmd --reload');
  return [...new Set(lines)].join(' && ');
}

function frontEndCommands(
  { owner, chain }: DroppingRule,
  { role, isReply, port }: FirewallDrop,
): string[] | undefined {
  if (isReply) return undefined;
  if (owner === 'ufw' && /^(ufw|[A-Z]+$)/.test(chain)) {
    const ufw = role === 'router' ? ['ufw', 'route'] : ['ufw'];
    const traffic = {
      router: ['out', 'on', HOST_DEVICE],
      client: ['out', port],
      server: [port],
      resolver: ['in', 'on', HOST_DEVICE, 'to', 'any', 'port', `${DNS_PORT}`],
    };
    const allow = [...ufw, 'allow', ...traffic[role]];
    // `prepend` overrides a broader rule, but does not replace a rule for the same traffic.
    const first = chain.includes('-user-') ? [allow.toSpliced(ufw.length, 0, 'prepend')] : [];
    return [...first, allow].map(shellCommand);
  }
  if (owner !== 'firewalld' || chain.endsWith('_deny')) return undefined;
  const permanent = (...flags: string[]) => shellCommand(['firewall-cmd', '--permanent', ...flags]);
  if (role === 'resolver') {
    // Port 53 stays closed in the zones of other interfaces. Only the packages install the zone.
    return [
      `(${permanent(`--path-zone=${OWN_ZONE}`)} || ${permanent(`--new-zone=${OWN_ZONE}`)})`,
      permanent(`--zone=${OWN_ZONE}`, `--change-interface=${HOST_DEVICE}`),
      permanent(`--zone=${OWN_ZONE}`, '--add-service=dns'),
    ];
  }
  if (role !== 'server') return undefined;
  const zone = /^filter_IN_([^_]+)$/.exec(chain)?.[1];
  return [permanent(...(zone ? [`--zone=${zone}`] : []), `--add-port=${port}`)];
}

function insertCommand(rule: DroppingRule, { role, isReply, port }: FirewallDrop): string[] {
  const [number = '', protocol = ''] = port.split('/');
  const isNft = rule.program === 'nft';
  const byPort = isNft ? [protocol, 'dport', number] : ['-p', protocol, '--dport', number];
  const byDevice = [isNft ? 'oifname' : '-o', HOST_DEVICE];
  const byState = isNft
    ? ['ct', 'state', 'established']
    : ['-m', 'conntrack', '--ctstate', 'ESTABLISHED'];
  const byOrigin = role === 'resolver' ? [isNft ? 'iifname' : '-i', HOST_DEVICE] : [];
  const request = role === 'router' ? byDevice : [...byOrigin, ...byPort];
  const match = isReply ? byState : request;
  const place = placeOf(rule, role === 'router');
  return [...place, ...match, ...(isNft ? ['accept'] : ['-j', 'ACCEPT'])];
}

/** Starts a command that adds a rule. A late rule goes just before the drop, after any bans. */
function placeOf(rule: DroppingRule, isLate: boolean): string[] {
  const { program, family, table, number } = rule;
  const chain = isLate ? rule.chain : rule.baseChain;
  const isLast = isLate && number === undefined;
  const position = isLate && !isLast ? [`${number}`] : [];
  if (program !== 'nft') return [program, '-t', table, isLast ? '-A' : '-I', chain, ...position];
  const handle = position.flatMap((one) => ['handle', one]);
  return ['nft', isLast ? 'add' : 'insert', 'rule', family, table, chain, ...handle];
}
