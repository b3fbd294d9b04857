import { test } from 'tap';
import { parseCredentials } from '../../src/protocol/route-credentials.ts';

test('passwords are read as people save them', (t) => {
  const text = '\ufeff# Staff\r\nann:pä:ss word\r\n\r\nbob:$b';
  for (const encoding of ['utf8', 'utf16le'] as const)
    t.same(parseCredentials(Buffer.from(text, encoding)), ['ann:pä:ss word', 'bob:$b']);
  t.end();
});

test('an invalid line is named, and not quoted', (t) => {
  for (const [data, message] of [
    ['a:b\nsecret', /^line 2 is invalid, expected USER:PASSWORD in UTF-8, without indentation$/],
    ['a:', /^line 1 is invalid/],
    [':secret', /^line 1 is invalid/],
    [Buffer.from('a:pä', 'latin1'), /^line 1 is invalid/],
    ['a:$apr1$x$y', /^line 1 has a hash of htpasswd, expected the password itself$/],
    ['a:{SSHA}x', /hash of htpasswd/],
    ['a:$2y$05$x', /hash of htpasswd/],
    ['a:$$2y$$05$$x', /hash of htpasswd/],
    ['# nobody', /^it has 0 users/],
  ] as const)
    t.throws(() => parseCredentials(Buffer.from(data)), { name: 'RangeError', message });
  t.end();
});
