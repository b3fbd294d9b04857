// Tests of the resolv.conf that a task gets.
import { test } from 'tap';
import { resolverText } from '../../../src/node/tasks/task-resolver.ts';
import type { NetworkAssignment } from '../../../src/protocol/session-protocol.ts';

function network(id: string, subnet: string, ingress = false): NetworkAssignment {
  return { id, name: id, vni: 4096, subnet: `${subnet}.0/24`, gateway: `${subnet}.1`, ingress };
}

const networks = [
  network('blue', '10.0.1'),
  network('red', '10.0.2'),
  network('ingress', '10.0.0', true),
  { ...network('weft-http', '10.0.16'), isHttp: true as const },
];
const on = (...ids: string[]) => ({
  attachments: ids.map((networkId) => ({ networkId, address: '10.0.0.9' })),
});
const sources = { networks, answers: true, hostSearch: ['corp.example'] };
const text = (...words: string[]): string =>
  ['# Made by weft for this task.', ...words, ''].join('\n');
const OPTIONS = 'options timeout:2 attempts:3';

test("a task sends DNS queries to its first network's gateway and searches the domains of all its networks", (t) => {
  t.equal(
    resolverText(on('red', 'blue'), sources),
    text('nameserver 10.0.2.1', 'search red.weft blue.weft corp.example', OPTIONS),
  );
  t.equal(
    resolverText(on('ingress'), { ...sources, hostSearch: [] }),
    text('nameserver 10.0.0.1', OPTIONS),
    'on the ingress network nothing has a name',
  );
  t.notMatch(resolverText(on('weft-http'), sources), 'weft-http', "nor on the HTTP proxy's");
  t.end();
});

test("a task keeps the host's resolv.conf if no gateway or DNS setting applies", (t) => {
  t.equal(resolverText(on(), sources), undefined, 'a task on no network');
  t.equal(resolverText(on('unknown'), sources), undefined);
  t.equal(resolverText(on('blue'), { ...sources, answers: false }), undefined);
  t.end();
});

test("a service's DNS settings override the defaults", (t) => {
  const dns = { nameservers: ['192.0.2.53', 'fd00::53'], search: [], options: [] };
  t.equal(
    resolverText({ ...on('blue'), dns }, sources),
    text('nameserver 192.0.2.53', 'nameserver fd00::53', 'search corp.example'),
  );
  t.equal(
    resolverText(
      { ...on('blue'), dns: { nameservers: [], search: ['a.b'], options: ['ndots:3'] } },
      sources,
    ),
    text('nameserver 10.0.1.1', 'search blue.weft a.b', 'options ndots:3'),
  );
  t.equal(
    resolverText({ ...on('blue'), dns: { ...dns, search: ['.'] } }, { ...sources, answers: false }),
    text('nameserver 192.0.2.53', 'nameserver fd00::53'),
    'a dot means no search domain',
  );
  t.equal(
    resolverText({ ...on(), dns: { nameservers: [], search: ['a.b'], options: [] } }, sources),
    text('search a.b'),
  );
  t.end();
});

test("a task's DNS search list stays within the limits of every C library", (t) => {
  const hostSearch = Array.from({ length: 9 }, (_, index) => `d${index}.example`);
  t.match(
    resolverText(on('blue'), { ...sources, hostSearch }),
    /^search blue.weft( d\d.example){5}$/m,
  );
  const long = `${'x'.repeat(240)}.example`;
  t.match(
    resolverText(on('blue'), { ...sources, hostSearch: [long, 'short.example', 'blue.weft'] }),
    /^search blue.weft short.example$/m,
  );
  t.end();
});
