// `rulesets/` has the rules of ufw 0.36 and firewalld 1.3, each with only ports 22 and 7946 open.
import { readFileSync } from 'node:fs';
import { test } from 'tap';
import {
  type Exchange,
  exchangeDrops,
  lookupExchanges,
  mergeDrops,
} from '../../../../src/features/doctor/node/firewall-drops.ts';
import { firewallProblems } from '../../../../src/features/doctor/node/firewall-findings.ts';
import type { ModelTable } from '../../../../src/features/doctor/node/firewall-model.ts';
import { iptablesModel } from '../../../../src/features/doctor/node/iptables-model.ts';
import { nftablesModel } from '../../../../src/features/doctor/node/nftables-model.ts';

const OWN = { address: '10.0.0.1', device: 'eth0', mtuBytes: 1500, hostDevice: 'weft0' };
const peer = { id: 'id2', address: '10.0.0.2' };
const TUNNEL: Exchange = { role: 'server', protocol: 'udp', port: 4789, isTunnel: true, peer };
const PUBLISHED: Exchange = { role: 'router', protocol: 'tcp', port: 80 };
const OPEN: readonly Exchange[] = [
  { role: 'server', protocol: 'tcp', port: 7946, peer },
  { role: 'server', protocol: 'udp', port: 7946, peer },
  { role: 'client', protocol: 'tcp', port: 2377, peer },
  { ...TUNNEL, role: 'client' },
];

const recorded = (name: string): string =>
  readFileSync(new URL(`rulesets/${name}`, import.meta.url), 'utf8');
const dropsOf = (tables: readonly ModelTable[], ...exchanges: readonly Exchange[]) =>
  exchanges.flatMap((exchange) => exchangeDrops(tables, OWN, exchange));
const filter = (...lines: readonly string[]): ModelTable[] =>
  iptablesModel('iptables-legacy', ['*filter', ...lines, 'COMMIT'].join('\n'));

test('a rule that expects advertised addresses gets the local ones named', (t) => {
  const own = { ...OWN, advertised: '203.0.113.1' };
  const direct = { ...TUNNEL, peer: { ...peer, advertised: '203.0.113.2' } };
  const textOf = (rule: string) => {
    const tables = filter(':INPUT DROP [0:0]', `-A INPUT ${rule} -j ACCEPT`);
    return firewallProblems(mergeDrops(exchangeDrops(tables, own, direct)))[0]?.text;
  };
  t.match(textOf('-s 203.0.113.0/24'), /local ones: 10.0.0.1 and 10.0.0.2$/);
  t.match(textOf('-d 203.0.113.1/32'), 'local ones: 10.0.0.1');
  t.match(textOf('-p tcp'), /packets to 4789\/udp$/);
  t.equal(textOf('-s 10.0.0.2/32 -d 10.0.0.1/32'), undefined);
  t.end();
});

test('a drop of ufw gets a command of ufw', (t) => {
  const tables = iptablesModel('iptables-nft', recorded('ufw.txt'));
  t.same(dropsOf(tables, ...OPEN), []);
  t.match(dropsOf(tables, TUNNEL, PUBLISHED), [{ when: 'always' }, { when: 'always' }]);
  t.match(firewallProblems(dropsOf(tables, TUNNEL, PUBLISHED)), [
    {
      text: 'ufw (the policy of chain INPUT in iptables-nft table filter) drops incoming packets to 4789/udp',
      command: 'ufw allow 4789/udp',
    },
    { text: /FORWARD .* published ports/, command: 'ufw route allow out on weft0' },
  ]);
  t.end();
});

test("a drop of firewalld gets a command for the interface's zone", (t) => {
  const tables = nftablesModel(JSON.parse(recorded('firewalld.jsonl')));
  t.same(dropsOf(tables, ...OPEN, PUBLISHED), []);
  t.match(firewallProblems(dropsOf(tables, TUNNEL)), [
    {
      text: /^firewalld \(the rule with handle \d+ of chain filter_IN_public in nftables table inet firewalld\)/,
      command:
        'firewall-cmd --permanent --zone=public --add-port=4789/udp && firewall-cmd --reload',
    },
  ]);
  t.end();
});

test("Docker's policy is harmless behind weft's rules", (t) => {
  const docker = [':FORWARD DROP [0:0]', ':DOCKER-USER - [0:0]', '-A FORWARD -j DOCKER-USER'];
  const own = ['-i', '-o'].map(
    (way) => `-A FORWARD ${way} weft0 -m comment --comment weft0-after-all-rules -j ACCEPT`,
  );
  t.same(dropsOf(filter(...docker, ...own), PUBLISHED), []);
  t.match(dropsOf(filter(...docker), PUBLISHED), [{ isReply: false }, { isReply: true }]);
  t.end();
});

test("the command for published ports leaves the operator's bans in force", (t) => {
  const ban = '-A FORWARD -s 203.0.113.9/32 -j DROP';
  const replies = '-A FORWARD -m conntrack --ctstate ESTABLISHED -j ACCEPT';
  const commandFor = (...lines: string[]) =>
    firewallProblems(dropsOf(filter(...lines), PUBLISHED)).at(-1)?.command;
  t.equal(
    commandFor(':FORWARD DROP [0:0]', replies, ban),
    'iptables-legacy -t filter -A FORWARD -o weft0 -j ACCEPT',
  );
  t.equal(
    commandFor(':FORWARD ACCEPT [0:0]', replies, ban, '-A FORWARD -j REJECT'),
    'iptables-legacy -t filter -I FORWARD 3 -o weft0 -j ACCEPT',
  );
  t.end();
});

test('a match that the model does not know makes no drop certain', (t) => {
  const bySet = '-A INPUT -m set --match-set peers src -j';
  t.same(dropsOf(filter(':INPUT ACCEPT [0:0]', `${bySet} DROP`), TUNNEL), []);
  t.match(dropsOf(filter(':INPUT DROP [0:0]', `${bySet} ACCEPT`), TUNNEL), [{ when: 'likely' }]);
  const limited = filter(':INPUT DROP [0:0]', '-A INPUT -m limit --limit 9/sec -j ACCEPT');
  t.match(dropsOf(limited, TUNNEL), [{ when: 'sometimes' }]);
  t.end();
});

test('the command for dropped lookups opens port 53 only for the host interface', (t) => {
  const commandFor = (tables: readonly ModelTable[]) =>
    firewallProblems(dropsOf(tables, ...lookupExchanges())).map(({ command }) => command);
  t.same(commandFor(iptablesModel('iptables-nft', recorded('ufw.txt'))), [
    'ufw allow in on weft0 to any port 53',
  ]);
  t.match(commandFor(nftablesModel(JSON.parse(recorded('firewalld.jsonl')))), [
    /--zone=weft --change-interface=weft0 && .* --zone=weft --add-service=dns && firewall-cmd --reload$/,
  ]);
  t.match(commandFor(filter(':INPUT DROP [0:0]')), [
    /-I INPUT -i weft0 -p udp --dport 53 .* -i weft0 -p tcp --dport 53 /,
  ]);
  t.end();
});

test('a rule for new connections is named as the reason why VXLAN is dropped', (t) => {
  const textFor = (port: number) => {
    const rule = `-A INPUT -p udp -m state --state NEW --dport ${port} -j ACCEPT`;
    return firewallProblems(dropsOf(filter(':INPUT DROP [0:0]', rule), TUNNEL))[0]?.text;
  };
  t.match(textFor(4789), /to 4789\/udp\. VXLAN is untracked/);
  t.match(textFor(7946), /to 4789\/udp$/);
  t.end();
});

test('the names of a table and a chain stay text in a command', (t) => {
  const [drop] = dropsOf(filter(':INPUT DROP [0:0]'), TUNNEL);
  if (drop === undefined) throw new Error('Expected a drop');
  const rule = { ...drop.rule, program: 'nft', table: '$(id)', baseChain: "a'; id" } as const;
  t.equal(
    firewallProblems([{ ...drop, rule }])[0]?.command,
    `nft insert rule ip '$(id)' 'a'\\''; id' udp dport 4789 accept`,
  );
  t.end();
});
