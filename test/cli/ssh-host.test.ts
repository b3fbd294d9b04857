import { test } from 'tap';
import { sshTargetOf } from '../../src/cli/common/ssh-host.ts';
import { weft } from './fake-agent.ts';

/** Environment in which no `ssh` can start. */
const env = { PATH: '/nonexistent' };

test('an ssh URL has an optional user, port and socket', async (t) => {
  t.has(sshTargetOf('ssh://prod/', {}), { host: 'prod', user: undefined, socket: undefined });
  t.has(sshTargetOf(undefined, { WEFT_HOST: 'ssh://me@corp@[2001:db8::1]:2222/run/a%20b@c' }), {
    user: 'me@corp',
    host: '2001:db8::1',
    port: '2222',
    socket: '/run/a b@c',
  });
  t.equal(sshTargetOf('unix:///a', { WEFT_HOST: 'ssh://prod' }), undefined);
});

test('an ambiguous ssh URL is refused before ssh starts', async (t) => {
  const urls = {
    'a host name or an address': ['', '-V', 'me@-V', 'a b', 'a;b', '[x]', 'me@', ':22', 'a?b'],
    'a user name without a password': ['-V@a', '@a', 'a$b@a', 'me:secret@a'],
    'a port from 1 to 65535': ['a:0', 'a:65536', 'a:-1', 'a:', 'a:x'],
    'the path of a socket': ['a/b?c', 'a/b#c', 'a/%', 'a/%00', 'a/%0a', 'a/b\\'],
  };
  for (const [expected, rests] of Object.entries(urls)) {
    for (const rest of rests) {
      const { code, stderr } = await weft(undefined, ['-H', `ssh://${rest}`, 'node', 'ls'], {
        env,
      });
      t.equal(code, 1);
      t.match(
        stderr,
        new RegExp(`^weft: Cannot use --host "ssh://.*": expected ${expected}`),
        rest,
      );
      t.notMatch(stderr, 'secret');
    }
  }
});

test('a command that would act on the wrong machine, or lacks ssh, says so', async (t) => {
  const local = /^weft: Cannot use ssh:\/\/prod for "weft [\w-]+", which acts on the machine/;
  const commands = {
    'agent --check': local,
    'cleanup --check': local,
    'cni install --watch': local,
    'docker-plugin print': local,
    'import swarm --default-stack ?': local,
    'dial-stdio': local,
    'store backup x': /^weft: Cannot use x: the file is on prod, expected an absolute path\n$/,
    'init --restore x': /^weft: Cannot use x: the file is on prod, expected an absolute path\n$/,
    'node ls': /at ssh:\/\/prod: this machine has no ssh in its PATH\n$/,
  };
  for (const [line, message] of Object.entries(commands)) {
    const options = { env: { ...env, WEFT_HOST: 'ssh://prod' } };
    t.match(await weft(undefined, line.split(' '), options), { code: 1, stderr: message }, line);
  }
});
