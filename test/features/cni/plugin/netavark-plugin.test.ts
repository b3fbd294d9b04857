import { test } from 'tap';
import { runNetavarkPlugin } from '../../../../src/features/cni/plugin/netavark-plugin.ts';
import { packageVersion } from '../../../../src/io/package-version.ts';

const NETWORK = { name: 'shop', options: { socket: '/nonexistent/weft.sock' } };

async function run(command: string, input: object | string) {
  const warnings: string[] = [];
  const read = () => (typeof input === 'string' ? input : JSON.stringify(input));
  const outcome = await runNetavarkPlugin([command], read, ({ message }) => warnings.push(message));
  return { ...outcome, warnings };
}

test('info and create need no agent', async (t) => {
  const output = { version: packageVersion(), api_version: '1.0.0' };
  t.same(await run('info', ''), { exitCode: 0, output, warnings: [] });
  t.match(await run('create', NETWORK), { exitCode: 0, output: NETWORK });
});

test('teardown succeeds without an agent, and warns', async (t) => {
  const input = {
    container_id: 'a',
    network: NETWORK,
    network_options: { interface_name: 'eth0' },
  };
  t.match(await run('teardown', input), { exitCode: 0, warnings: [/Cannot reach the weft agent/] });
});

test("a failure has netavark's format", async (t) => {
  t.match(await run('create', '{'), { exitCode: 1, output: { error: /^Cannot decode/ } });
  t.match(await run('setup', {}), { exitCode: 1, output: { error: /container_id/ } });
  t.match(await run('add', {}), { exitCode: 1, output: { error: /"add": expected .* setup/ } });
});
