import * as fc from 'fast-check';
import { test } from 'tap';
import {
  formatRoutes,
  parseRoutes,
  readRoutes,
} from '../../../src/protocol/options/http-routes.ts';

const hosts = (count: number) => Array.from({ length: count }, (_, at) => `h${at}.test:80`).join();
/** Host name of 253 characters, the most that DNS allows. */
const LONGEST = `${`${'a'.repeat(63)}.`.repeat(3)}${'b'.repeat(61)}`;

test('routes have one spelling, which is that of a browser', (t) => {
  const cases = {
    '': '',
    'Shop.Example.COM.:3000': 'shop.example.com:3000',
    'a.test/:80': 'a.test:80',
    'a.test/Api/v1/:080': 'a.test/Api/v1:80',
    'a.test/v:1:80': 'a.test/v:1:80',
    '*.a.test:1, b:65535\n c.test:2,,': '*.a.test:1,b:65535,c.test:2',
    'a.test:80,A.test/:80': 'a.test:80',
    'Bücher.example:80': 'xn--bcher-kva.example:80',
    '*.例え。テスト:80': '*.xn--r8jz45g.xn--zckzah:80',
    "a.test/a;b$(c)'d&e%20f/..x:80": "a.test/a;b$(c)'d&e%20f/..x:80",
    [`${LONGEST}/${'p'.repeat(254)}:80`]: `${LONGEST}/${'p'.repeat(254)}:80`,
  };
  for (const [text, spelled] of Object.entries(cases)) {
    t.equal(formatRoutes(parseRoutes(text)), spelled, text);
  }
  t.equal(parseRoutes(hosts(1_000)).length, 1_000);
  t.end();
});

test('an invalid route is refused with the part that is wrong', (t) => {
  const cases = {
    'HOST[/PREFIX]:PORT': ['a.test', 'https://a.test:80', ':80', '/api:80', '[::1]:80', 'a:80/x'],
    'a host name': [
      ...['**', '*.*.a', 'a.*.b', '*a.b', '-a.b', 'a-.b', 'a..b', 'a_b', '10.0.0.1', '１.２.３.４'],
      ...['u@ü.test', 'ü.test?x', 'a\0b', '=thumbprint', 'a'.repeat(64), `${LONGEST}b`],
    ].map((host) => `${host}:80`),
    'a prefix': [
      ...['//x', '/a//', '/..', '/a/./b', '/*', '/a?b', '/a#b', '/ü', '/%2', '/a\\b', '/"', '/<<'],
      `/${'p'.repeat(255)}`,
    ].map((prefix) => `a.test${prefix}:80`),
    'a port': ['a.test:0', 'a.test:65536'],
    'one port': ['a.test:80,A.test:81'],
    '1000 at most': [hosts(1_001)],
  };
  for (const [expected, texts] of Object.entries(cases)) {
    for (const text of texts) {
      const refusal = { name: 'RangeError', message: `expected ${expected}` };
      t.throws(() => parseRoutes(text), refusal, JSON.stringify(text.slice(0, 40)));
    }
  }
  t.same(readRoutes({ 'weft.http': 'true' }), [], 'a stored label never throws');
  t.end();
});

test('an accepted route is one word of ASCII, and reads back the same', async (t) => {
  const unit = fc.constantFrom(...'aaaaZ0.-*/%:;#\\"üİß\u00ad\u2028\uff0c\uff0f');
  const part = fc.string({ unit, maxLength: 4 });
  let accepted = 0;
  const property = fc.property(part, part, (host, path) => {
    const routes = readRoutes({ 'weft.http': `${host}.test/${path}:80` });
    const text = formatRoutes(routes);
    accepted += routes.length;
    return /^[!$-[\]-~]*$/.test(text) && formatRoutes(parseRoutes(text)) === text;
  });
  await fc.assert(property, { numRuns: 3_000 });
  t.ok(accepted > 30);
});

test('options follow their route, and have one spelling', (t) => {
  const cases = {
    '*:80 */api:81,plain': '*:80,*/api:81,plain',
    'a.test:80, from=10.0.0.0/8 from=[fd00::1],from=10.0.0.0/8,b.test:80':
      'a.test:80,from=10.0.0.0/8,from=fd00::1,b.test:80',
    'a.test/x:80,strip,scheme=h2c,compress,auth="staff"':
      'a.test/x:80,auth=staff,scheme=h2c,compress,strip',
    'a.test:80,temporary,redirect=https://b.test:8443/x/':
      'a.test:80,redirect=https://b.test:8443/x,temporary',
    'a.test:80,header="Cache-Control: a, b=\\"c\\"",header=Server:':
      'a.test:80,header="cache-control:a, b=\\"c\\"",header=server:',
    'plain:80,compress plain:80,compress': 'plain:80,compress',
  };
  for (const [text, spelled] of Object.entries(cases)) {
    t.equal(formatRoutes(parseRoutes(text)), spelled, text);
    t.same(parseRoutes(spelled), parseRoutes(text));
  }
  t.end();
});

test('a slip in an option is refused, and never leaves an open route', (t) => {
  const cases = {
    'one of from': ['form=::1', 'From=::1', 'allow=::1'],
    'from=VALUE': ['from', 'from=', 'from=""', 'from= ::1', 'from="::1'],
    'an address': ['from=any', 'from=office', 'from=10.0.0', 'from="::1,::2"'],
    'a comma before from= or auth=': [
      'from=::1;auth=a',
      'header=Server:a;auth=a',
      'header="Server: a, from=::1"',
      'redirect=/x;auth=a',
    ],
    'HOST[/PREFIX]:PORT': ['from=::1,10.0.0.0/8', 'from=::1,fd00::1', 'private', 'from:10.0.0.0/8'],
    '': ['from=10.0.0.0/33', 'from =::1'],
    'the name of a secret': ['auth=ann:password', 'auth=/run/secrets/a'],
    'one value': ['auth=a,auth=b', 'header=Server:a,header=server:b'],
    'one set of options': ['from=::1 a.test:80'],
    'plain without a value': ['plain=false'],
    'a route with a prefix': ['strip'],
    'redirect=URL': ['temporary'],
    'a URL such as': [
      'b.test',
      '/',
      '//b.test',
      'https://b.test/?q',
      'https://u@b.test',
      'ftp://b',
    ].map((one) => `redirect=${one}`),
    'https or h2c': ['scheme=http2'],
    'NAME:VALUE in ASCII': ['header=Server', 'header="Server: ü"', 'header="Server: a\nb"'],
    'one of access-control': ['header=Set-Cookie:a'],
  };
  for (const [expected, texts] of Object.entries(cases)) {
    for (const text of texts) {
      const refusal = { name: 'RangeError', message: `expected ${expected}` };
      t.throws(() => parseRoutes(`a.test:80,${text}`), refusal, text);
    }
  }
  t.throws(() => parseRoutes('a.test:80,from=10.0.0.1/8'), /host bits are set/);
  for (const text of ['from=::1,a.test:80', 'a.test/x:80;from=fd00::1', 'a.test:80;auth=a'])
    t.throws(() => parseRoutes(text), /expected a comma between a route and its option/, text);
  t.end();
});
