import { test } from 'tap';
import { lines, startFakeAgent, weft } from '../../../cli/fake-agent.ts';

const ACCESS = { host: '127.0.0.1', port: 9478, token: 'T', reachableAt: '192.0.2.1' };

test('`dashboard` prints the URL and the command that forwards the port', async (t) => {
  const agent = await startFakeAgent(t, { 'POST /weft/dashboard': ACCESS });
  const { stdout } = await weft(agent, ['dashboard'], { env: { USER: 'root', SUDO_USER: 'ops' } });
  t.match(
    stdout,
    lines('  ssh -N -L 9478:127.0.0.1:9478 ops@192.0.2.1', '  http://127.0.0.1:9478/#token=T'),
  );
  t.notMatch(stdout, 'not encrypted');
  const quiet = await weft(agent, ['dashboard', '--quiet', '--rotate']);
  t.equal(quiet.stdout, lines('http://127.0.0.1:9478/#token=T'));
  t.same(
    agent.requests.map(({ query }) => query?.rotate),
    ['false', 'true'],
  );
});

test('`dashboard` uses the address of the SSH session, and warns about a public address', async (t) => {
  const agent = await startFakeAgent(t, { 'POST /weft/dashboard': { ...ACCESS, host: '::' } });
  const env = { SSH_CONNECTION: '198.51.100.7 50000 203.0.113.1 2222' };
  const { stdout } = await weft(agent, ['dashboard'], { env });
  t.match(stdout, 'http://[::1]:9478/#token=T');
  t.match(stdout, "ssh -N -L '9478:[::1]:9478' -p 2222 203.0.113.1");
  t.match(stdout, 'its HTTP is not encrypted');
});
