import { test } from 'tap';
import { isForThisHost, isLoopbackHost } from '../../../src/io/http/host-header.ts';

test('the Host header check rejects values that a website could use for DNS rebinding', (t) => {
  for (const [header, expected] of [
    [null, true],
    ['', true],
    ['127.0.0.1:9477', true],
    ['192.0.2.7', true],
    ['[::1]:9477', true],
    ['localhost:9477', true],
    ['LOCALHOST', true],
    ['weft.localhost:80', true],
    ['node1:9477', true],
    ['Node1.Example.com.:9477', true],
    ['node2.example.com', false],
    ['evil.test:9477', false],
    ['127.0.0.1.evil.test', false],
    ['localhost.evil.test:9477', false],
    ['a b', false],
  ] as const) {
    t.equal(isForThisHost(header, 'node1.example.com'), expected, String(header));
  }
  t.same(['127.0.0.1', '127.9.9.9', '::1', 'localhost'].map(isLoopbackHost), Array(4).fill(true));
  t.same(['0.0.0.0', '::', '192.0.2.7', '127.example'].map(isLoopbackHost), Array(4).fill(false));
  t.end();
});
