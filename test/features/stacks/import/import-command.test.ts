import { once } from 'node:events';
import { existsSync, mkdtempSync, readdirSync, readFileSync, rmSync, statSync } from 'node:fs';
import { createServer } from 'node:http';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { type Test, test } from 'tap';
import { processTerminal } from '../../../../src/cli/common/terminal.ts';
import { main } from '../../../../src/cli/main.ts';

const SWARM = JSON.parse(readFileSync(new URL('recorded/20.json', import.meta.url), 'utf8'));

/** Starts an engine that serves the recorded Swarm, and returns a runner for the command. */
async function start(t: Test, status = 200) {
  // The path of a Unix socket must be short.
  const directory = mkdtempSync(join(tmpdir(), 'weft-import-'));
  const methods = new Set<string | undefined>();
  const server = createServer(({ method, url = '' }, response) => {
    methods.add(method);
    const kind = /\w+/.exec(url)?.[0] ?? '';
    response.writeHead(status).end(JSON.stringify(SWARM[kind]));
  });
  const socket = join(directory, 'docker.sock');
  await once(server.listen(socket), 'listening');
  t.teardown(async () => {
    await once(server.close(), 'close');
    rmSync(directory, { recursive: true });
  });
  const run = async (...flags: string[]) => {
    let output = '';
    const write = (text: string) => {
      output += text;
    };
    const terminal = { ...processTerminal({}, 'host1'), directory, write, writeError: write };
    const code = await main(['import', 'swarm', '--engine-socket', socket, ...flags], terminal);
    return { code, output };
  };
  return { run, methods, output: join(directory, 'swarm-import') };
}

test('import swarm only reads, writes private files, and overwrites nothing', async (t) => {
  const { run, methods, output } = await start(t);
  t.match(await run('--stack', 'shop'), { code: 0, output: 'Warning: network shared: Options' });
  t.same([...methods], ['GET']);
  t.same(readdirSync(output), ['configs', 'shop.standby.yaml', 'shop.yaml', 'steps.txt']);
  t.equal(statSync(join(output, 'shop.yaml')).mode & 0o777, 0o600);
  t.match(await run(), { code: 1, output: 'it exists, expected a new directory (--output)' });
  t.equal(readdirSync(output).length, 4);
});

test('import swarm refuses unknown names and a missing engine, and writes nothing', async (t) => {
  const { run, output } = await start(t);
  for (const [flags, message] of [
    [
      ['--stack', 'shp'],
      'Cannot import stack shp: the Swarm has no such stack, expected one of shop',
    ],
    [['--service', 'web'], 'expected one of db, probe, seed, shop_agent, shop_web'],
    [['--default-stack', '../x'], 'Cannot use --default-stack "../x"'],
    [['--engine-socket', 'absent.sock'], 'absent.sock: there is no such socket\n'],
  ] as const) {
    t.match(await run(...flags), { code: 1, output: message });
  }
  t.notOk(existsSync(output));
});

test('import swarm explains that it needs a manager', async (t) => {
  const { run } = await start(t, 503);
  t.match(await run(), { code: 1, output: 'expected the engine of a Swarm manager' });
});
