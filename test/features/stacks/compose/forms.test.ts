import { test } from 'tap';
import {
  parseComposeDurationNs,
  parseNanoCpus,
  parseSizeBytes,
} from '../../../../src/core/units.ts';
import {
  directoryOf,
  normalizePath,
  resolvePath,
  shownPath,
} from '../../../../src/features/stacks/compose/file-path.ts';
import { parseShortVolume } from '../../../../src/features/stacks/compose/list-forms.ts';
import { shellWords } from '../../../../src/protocol/docker/command-words.ts';
import { parseShortPort } from '../../../../src/protocol/docker/port-form.ts';

test('the Compose loader parses the short syntax of ports', (t) => {
  const ports = (text: string) => {
    const parsed = parseShortPort(text);
    if (typeof parsed === 'string') return parsed;
    return parsed.map((port) =>
      [port.hostIp, port.published, port.target, port.protocol].filter(Boolean).join(' '),
    );
  };
  for (const [text, expected] of [
    ['80', ['80 tcp']],
    ['80/udp', ['80 udp']],
    ['80/TCP', ['80 tcp']],
    ['8080:80', ['8080 80 tcp']],
    ['8080:80/udp', ['8080 80 udp']],
    [':80', ['80 tcp']],
    ['3000-3002', ['3000 tcp', '3001 tcp', '3002 tcp']],
    ['9090-9091:8080-8081', ['9090 8080 tcp', '9091 8081 tcp']],
    ['8000-8010:80', ['8000-8010 80 tcp']],
    ['127.0.0.1:8001:8001', ['127.0.0.1 8001 8001 tcp']],
    ['127.0.0.1::8001', ['127.0.0.1 8001 tcp']],
    ['127.0.0.1:5000-5001:6000-6001', ['127.0.0.1 5000 6000 tcp', '127.0.0.1 5001 6001 tcp']],
    ['[::1]:6001:6001', ['::1 6001 6001 tcp']],
    ['[::1]::6001', ['::1 6001 tcp']],
  ] as const) {
    t.same(ports(text), expected, text);
  }
  for (const text of [
    '',
    'a',
    '80:',
    '80:a',
    '70000',
    '0',
    '5-3',
    '80-82:90-91',
    '80/icmp',
    '1:2:3:4',
    '-1',
  ]) {
    t.type(parseShortPort(text), 'string', text);
  }
  t.end();
});

test('the Compose loader parses the short syntax of mounts', (t) => {
  const base = { readOnly: false, noCopy: false };
  for (const [text, expected] of [
    ['/a', { ...base, type: 'volume', target: '/a' }],
    ['/a/../b/', { ...base, type: 'volume', target: '/a/../b/' }],
    ['a:/b:quick', { ...base, type: 'volume', source: 'a', target: '/b', ignored: ['quick'] }],
    ['data:/var', { ...base, type: 'volume', source: 'data', target: '/var' }],
    ['./x:/var', { ...base, type: 'bind', source: './x', target: '/var' }],
    ['~/x:/var:ro', { ...base, type: 'bind', source: '~/x', target: '/var', readOnly: true }],
    [
      '/x:/var:rw,rslave',
      { ...base, type: 'bind', source: '/x', target: '/var', propagation: 'rslave' },
    ],
    ['/x:/var:z', { ...base, type: 'bind', source: '/x', target: '/var', selinux: 'z' }],
    ['data:/var:nocopy', { ...base, type: 'volume', source: 'data', target: '/var', noCopy: true }],
  ] as const) {
    t.same(parseShortVolume(text), expected, text);
  }
  for (const text of ['', ':', 'a:', ':b', 'a:/b:', 'a:/b:ro:x']) {
    t.type(parseShortVolume(text), 'string', text);
  }
  t.end();
});

test('the Compose loader parses command lines, durations, sizes and CPU counts', (t) => {
  t.same(shellWords(`bundle exec "thin -p" 'a b' c\\ d ""`), [
    'bundle',
    'exec',
    'thin -p',
    'a b',
    'c d',
    '',
  ]);
  t.same(shellWords('  '), []);
  t.equal(shellWords('a "b'), undefined);
  for (const [text, ns] of [
    ['10s', 10e9],
    ['1m30s', 90e9],
    ['1h5m30s20ms', 3_930_020_000_000],
    ['1.5h', 5_400e9],
    ['1d', 86_400e9],
    ['0', 0],
    ['', undefined],
    ['10', undefined],
    ['-1s', undefined],
    ['1y', undefined],
    ['9999999h', undefined],
  ] as const) {
    t.equal(parseComposeDurationNs(text), ns, text);
  }
  for (const [text, bytes] of [
    ['50M', 50 * 1024 ** 2],
    ['1.5gb', 1.5 * 1024 ** 3],
    ['64', 64],
    ['64b', 64],
    ['2 KiB', 2048],
    ['x', undefined],
    ['-1', undefined],
  ] as const) {
    t.equal(parseSizeBytes(text), bytes, text);
  }
  for (const [text, nano] of [
    ['0.001', 1e6],
    ['1', 1e9],
    ['1.5', 15e8],
    ['.5', 5e8],
    ['0.0000000001', undefined],
    ['1e3', undefined],
    ['-1', undefined],
  ] as const) {
    t.equal(parseNanoCpus(text), nano, text);
  }
  t.end();
});

test('the Compose loader normalizes, resolves and shortens file paths', (t) => {
  t.equal(normalizePath('/a/./b/../c//'), '/a/c');
  t.equal(normalizePath('../a/../..'), '../..');
  t.equal(normalizePath('/../..'), '/');
  t.equal(normalizePath('.'), '.');
  t.equal(resolvePath('/a/b', '../c'), '/a/c');
  t.equal(resolvePath('/a/b', '/c'), '/c');
  t.equal(directoryOf('/a/b.yml'), '/a');
  t.equal(directoryOf('/b.yml'), '/');
  t.equal(shownPath('/a', '/a/b'), 'b');
  t.equal(shownPath('/a', '/ab/c'), '/ab/c');
  t.equal(shownPath('/', '/x'), 'x');
  t.end();
});
