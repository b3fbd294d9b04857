import { test } from 'tap';
import { DockerUserChain } from '../../src/io/linux/docker-user-chain.ts';

/** Fakes a host on which each program in `chains` has a DOCKER-USER chain with the given rules. */
function hostOf(chains: Record<string, string[]>) {
  const commands: string[] = [];
  const run = async (argv: readonly string[]): Promise<string> => {
    const [program = '', , , verb, name, ...rest] = argv;
    const rules = chains[program];
    if (rules === undefined) throw new Error('No chain/target/match by that name.');
    const rule = [name, ...rest].join(' ');
    const own = rules.filter((one) => one.startsWith(`${name} `));
    if (verb === '-S') return [`-N ${name}`, ...own.map((one) => `-A ${one}`), ''].join('\n');
    commands.push(`${program} ${verb} ${rule}`);
    if (verb === '-I') rules.unshift(rule);
    else if (verb === '-A') rules.push(rule);
    else rules.splice(rules.indexOf(rule), 1);
    return '';
  };
  return { commands, chain: new DockerUserChain('weft0', run) };
}

test('the agent adds its rules once, at the top of DOCKER-USER and the end of FORWARD', async (t) => {
  const rules = ['DOCKER-USER -j RETURN', 'FORWARD -j DOCKER-USER'];
  const { commands, chain } = hostOf({ iptables: rules });
  t.same(await chain.allowInterface(), ['ip filter FORWARD']);
  t.same(rules, [
    'DOCKER-USER -o weft0 -j ACCEPT',
    'DOCKER-USER -i weft0 -j ACCEPT',
    'DOCKER-USER -j RETURN',
    'FORWARD -j DOCKER-USER',
    'FORWARD -i weft0 -m conntrack --ctstate RELATED,ESTABLISHED -j ACCEPT',
    'FORWARD -o weft0 -m conntrack --ctstate RELATED,ESTABLISHED -j ACCEPT',
  ]);
  t.same(await chain.allowInterface(), ['ip filter FORWARD']);
  t.equal(commands.length, 4, 'a second time changes nothing');
  await chain.remove();
  t.same(rules, ['DOCKER-USER -j RETURN', 'FORWARD -j DOCKER-USER']);
});

test('the agent updates the DOCKER-USER chain of each address family that has the chain', async (t) => {
  const both = hostOf({ iptables: [], ip6tables: [] });
  t.same(await both.chain.allowInterface(), ['ip filter FORWARD', 'ip6 filter FORWARD']);
  t.equal(both.commands.length, 8);
  const none = hostOf({});
  t.same(await none.chain.allowInterface(), []);
  await none.chain.remove();
  t.same(none.commands, []);
});
