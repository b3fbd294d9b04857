import { test } from 'tap';
import {
  flowMatcher,
  formatFlowTerms,
  parseFlowTerms,
} from '../../../src/protocol/messages/flow-terms.ts';
import { RECORDED_FLOW } from '../../support/samples/flow-samples.ts';

test('terms have the spelling of the search field and of the command line', async (t) => {
  const terms = { from: ['web'], to: ['db', 'cache'], with: ['fd00::1'], outcomes: ['refused'] };
  for (const text of [
    'from:web to:db,cache fd00::1 refused',
    ' --from web --to=db to=cache --refused --with fd00::1 refused ',
    formatFlowTerms(parseFlowTerms('fd00::1 to:db,cache refused from:web')),
  ]) {
    t.same(parseFlowTerms(text), terms, text);
  }
});

test('an invalid term names the expected value', async (t) => {
  for (const [text, message] of [
    ['form:web', 'Cannot use the term "form": did you mean from?'],
    ['--colour red', /^Cannot use the term "colour": expected from, to, /],
    ['--from', /^Cannot use from "": expected a service, /],
    ['to:10.0.0.300', /^Cannot use to "10.0.0.300": expected a service, /],
    ['port:90-80', 'Cannot use port "90-80": expected a port from 1 to 65535, or a range'],
    ['protocol:sctp', 'Cannot use protocol "sctp": expected tcp, udp, icmp'],
    ['end:gone', /expected open, closed, /],
    ['since:5', /expected a duration/],
    [`port:${Array.from({ length: 65 }, (_, index) => index + 1)}`, /at most 64 values$/],
  ] as const) {
    t.throws(() => parseFlowTerms(text), { name: 'RangeError', message }, text);
  }
});

test('a flow must match one value of each term', async (t) => {
  const matching = [
    ...['', 'web', 'db', 'from:web.1', 'from:x,w*b', 'to:d*', 'from:10.0.1.0/24', 'to:10.0.1.2'],
    ...['node:b', 'network:app', 'port:5000-6000', 'protocol:tcp', 'end:closed', 'rule:db/*'],
    ...['accepted', 'refused accepted', 'from:web to:db port:5432'],
  ];
  const others = [
    ...['cache', 'from:db', 'to:web', 'from:we', 'from:web*b', 'from:host', 'from:fd00::/8'],
    ...['node:c', 'network:a', 'port:40000', 'protocol:udp', 'end:open', 'rule:web/*', 'id:x'],
    ...['refused', 'failed', 'trial', 'from:web to:cache'],
  ];
  const matches = (text: string) => flowMatcher(parseFlowTerms(text))(RECORDED_FLOW);
  t.same([...matching, ...others].filter(matches), matching);
});
