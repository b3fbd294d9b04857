// Converts the output of `iptables-save` to the firewall model. See iptables-extensions(8).

import type { DroppingRule } from '../../../protocol/messages/doctor-examination.ts';
import {
  destinationTypeOf,
  isInSpans,
  type Match,
  type ModelChain,
  type ModelPacket,
  type ModelRule,
  type ModelTable,
  matchesName,
  negate,
  parseSpan,
  type Span,
  type Truth,
  tcpFlagsOf,
  type Verdict,
} from './firewall-model.ts';

type Test = (packet: ModelPacket, values: readonly string[]) => Truth;

/** Options that do not restrict a rule on their own. */
const NEUTRAL = ['-m', '--comment', '--limit-burst', '--probability', '--every', '--packet'];
const VERDICTS: ReadonlyMap<string, Verdict> = new Map([
  ['ACCEPT', { kind: 'accept' }],
  ['NFQUEUE', { kind: 'accept' }],
  ['DROP', { kind: 'drop' }],
  ['REJECT', { kind: 'drop' }],
  ['RETURN', { kind: 'return' }],
]);

const inState: Test = ({ state, isDnat }, [states]) =>
  namesOf(states).some((one) => one === state || (one === 'dnat' && isDnat));
const toPort: Test = ({ port }, [ports]) => isInSpans(port, spansOf(ports));
const fromPort: Test = ({ sourcePort }, [ports]) => isInSpans(sourcePort, spansOf(ports));

const TESTS: Readonly<Record<string, Test>> = {
  '-p': ({ protocol }, [name]) => name === protocol || name === 'all',
  '-s': ({ source }, [subnet = '']) => isInSpans(source, [parseSpan(subnet)]),
  '-d': ({ destination }, [subnet = '']) => isInSpans(destination, [parseSpan(subnet)]),
  '-i': ({ inDevice }, [name = '']) => matchesName(inDevice, name, '+'),
  '-o': ({ outDevice }, [name = '']) => matchesName(outDevice, name, '+'),
  '-f': () => false,
  '--dport': toPort,
  '--dports': toPort,
  '--sport': fromPort,
  '--sports': fromPort,
  '--ports': (packet, values) => toPort(packet, values) || fromPort(packet, values),
  '--ctstate': inState,
  '--state': inState,
  '--length': ({ bytes }, [range]) => isInSpans(bytes, spansOf(range)),
  '--dst-type': (packet, [types]) => namesOf(types).includes(destinationTypeOf(packet)),
  '--pkt-type': (_, [type]) => type === 'unicast',
  '--rt-type': () => false,
  '--tcp-flags': (packet, [mask, wanted]) =>
    namesOf(mask).every(
      (flag) => tcpFlagsOf(packet).includes(flag) === namesOf(wanted).includes(flag),
    ),
  '--limit': () => 'sometimes',
  '--mode': () => 'sometimes',
};

/** Parses the tables that can drop packets. An unknown option has an unknown result. */
export function iptablesModel(program: DroppingRule['program'], saved: string): ModelTable[] {
  const family = program.startsWith('ip6') ? 'ip6' : 'ip';
  return saved
    .split(/^\*/m)
    .slice(1)
    .map((section): ModelTable => {
      const [table = '', ...lines] = section.split('\n');
      const chains = chainsOf(lines);
      const isUfw = [...chains.keys()].some((name) => /^ufw6?-user-input$/.test(name));
      return { program, family, table, owner: isUfw ? 'ufw' : undefined, chains };
    })
    .filter(({ table }) => table !== 'nat');
}

function chainsOf(lines: readonly string[]): ReadonlyMap<string, ModelChain> {
  const chains = new Map<string, ModelChain>();
  for (const line of lines) {
    const [first = '', second = '', ...words] = line.match(/"(?:\\.|[^"\\])*"|\S+/g) ?? [];
    if (first.startsWith(':')) {
      const name = first.slice(1);
      const hook = second === '-' ? undefined : name.toLowerCase();
      chains.set(name, { name, hook, dropsByDefault: second === 'DROP', rules: [] });
    } else if (first === '-A') {
      const rules = chains.get(second)?.rules;
      rules?.push(ruleOf(rules.length + 1, words));
    }
  }
  return chains;
}

/** Converts a rule. A target such as LOG becomes a jump to a missing chain, which has no effect. */
function ruleOf(number: number, words: readonly string[]): ModelRule {
  const matches: Match[] = [];
  for (const [index, word] of words.entries()) {
    if (word === '-j' || word === '-g') {
      const chain = words[index + 1] ?? '';
      const verdict = VERDICTS.get(chain) ?? { kind: word === '-j' ? 'jump' : 'goto', chain };
      return { number, matches, verdict };
    }
    const isOption = word.startsWith('-') && words[index - 1] !== '--comment';
    if (word === 'rpfilter' || word === 'socket') matches.push(() => 'unknown');
    if (!isOption || NEUTRAL.includes(word)) continue;
    const test = TESTS[word] ?? (() => 'unknown');
    const values = words.slice(index + 1, index + 3);
    const isNegated = words[index - 1] === '!';
    matches.push((packet) => (isNegated ? negate(test(packet, values)) : test(packet, values)));
  }
  return { number, matches, verdict: { kind: 'jump', chain: '' } };
}

function namesOf(list = ''): string[] {
  return list.toLowerCase().split(',');
}

/** Parses a list such as `80,1000:2000`. */
function spansOf(list = ''): (Span | undefined)[] {
  return list.split(',').map((range) => {
    const [first, last = first] = range.split(':').map(parseSpan);
    return first && last && [first[0], last[1]];
  });
}
