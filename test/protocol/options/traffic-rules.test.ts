import { test } from 'tap';
import {
  denyByDefaultOf,
  formatRules,
  parseRules,
  serviceRulesOf,
} from '../../../src/protocol/options/traffic-rules.ts';

test('formats each rule in one spelling, which parses to the same rule', (t) => {
  const cases = [
    [' web , traefik,web', 'web,traefik'],
    ['service:web:080', 'web:80'],
    ['5432,:53/udp,:ping', 'any:5432,any:53/udp,any:ping'],
    ['network:back:8000-8100/tcp,hosts:udp', 'network:back:8000-8100/tcp,hosts:udp'],
    ['192.0.2.7/32:1-1,10.0.0.0/8:443', '192.0.2.7:1,10.0.0.0/8:443'],
    ['FD00:0::/64,::1,fd00::,[fd00::1]:80,[::/0]', 'fd00::/64,::1,fd00::,[fd00::1]:80,::/0'],
    [
      'service:outside,service:80,service:network:80',
      'service:outside,service:80,service:network:80',
    ],
    ['none', 'none'],
    [' ', ''],
  ] as const;
  for (const [text, canonical] of cases) {
    t.equal(formatRules(parseRules(text)), canonical);
    t.strictSame(parseRules(canonical), parseRules(text));
  }
  t.end();
});

test('refuses an invalid rule, and says what it expected', (t) => {
  const cases = [
    ['web,', /rule "": expected a service, network:NAME/],
    ['we b', /rule "we b": expected a service/],
    ['\u001b[2J', /"\\u001b\[2J"/],
    ['network:', /expected a service/],
    ['web:', /expected a port such as 80/],
    ['web:http', /expected a port such as 80/],
    ['web:0', /expected ports from 1 to 65535/],
    ['web:65536', /expected ports from 1 to 65535/],
    ['web:90-80', /the lower port first/],
    ['web:80/sctp', /expected the protocol tcp or udp/],
    ['web:80:90', /with one port or range/],
    ['10.0.0.1/8', /did you mean 10.0.0.0\/8/],
    ['10.0.0.256', /as an IP/],
    ['none,web', /expected "none" alone/],
    ['none:80', /"none" without a port/],
    [
      Array.from({ length: 257 }, (_, index) => index + 1).join(),
      /257 rules: expected at most 256/,
    ],
  ] as const;
  for (const [text, message] of cases)
    t.throws(() => parseRules(text), { name: 'RangeError', message });
  t.end();
});

test('reads rules from labels and options', (t) => {
  const stack = { 'com.docker.stack.namespace': 'shop' };
  t.equal(serviceRulesOf(stack), undefined);
  t.strictSame(serviceRulesOf({ ...stack, 'weft.deny-from': 'a', 'weft.trial.allow-from': '' }), {
    denyFrom: 'a',
    trialAllowFrom: '',
    stack: 'shop',
  });
  const defaults = ['false', 'trial', 'true', 'future'].map((value) =>
    denyByDefaultOf({ 'weft.deny-by-default': value }),
  );
  t.strictSame(defaults, [undefined, 'trial', 'enforced', 'enforced']);
  t.end();
});
