// Tests `-H ssh://` with OpenSSH's client and server.
import { createHash } from 'node:crypto';
import { once } from 'node:events';
import { existsSync, readFileSync, symlinkSync, writeFileSync } from 'node:fs';
import { buffer, text } from 'node:stream/consumers';
import { test } from 'tap';
import { eventually, WEFT } from '../../support/lab/cluster.ts';
import { canMakeLab, type Output } from '../../support/lab/lab.ts';
import { Lines } from '../../support/lab/lines.ts';
import { borrowCluster } from '../../support/lab/shared-cluster.ts';
import { seededBytes } from '../../support/seed.ts';
import { startSshServer } from './ssh-server.ts';

const randomBytes = seededBytes();

const STACK = `
services:
  web:
    x-weft-runtime: process
    command: [sh, -c, 'cat /run/secrets/word; exec sleep 1000']
    secrets: [word]
    deploy: {placement: {constraints: [node.role==worker]}}
secrets:
  word: {file: ./word.txt}
`;

test('every command reaches an agent through ssh', {
  skip: !canMakeLab() && 'needs root',
  timeout: 400_000,
}, async (t) => {
  const { lab, manager, outside } = await borrowCluster(t);
  const { clientFolder, loginsFile } = await startSshServer(lab, manager);
  const environment = ['env', `PATH=${clientFolder}:${process.env.PATH}`, 'WEFT_HOST=ssh://prod'];
  const program = [...environment, process.execPath, WEFT];
  const weft = (...args: string[]): Promise<Output & { code?: number }> =>
    lab.exec(outside, [...program, ...args], 120_000).catch((error) => error);
  const start = (...args: string[]) => lab.spawn(outside, ['setsid', ...program, ...args]);
  const noSshIsLeft = () =>
    eventually('ssh has ended', async () => lab.pids(outside).length === 0 || undefined);

  await t.test('a deployment reads local files, and polls with one login', async (t) => {
    writeFileSync(`${lab.folder}/word.txt`, 'hello\n');
    writeFileSync(`${lab.folder}/stack.yaml`, STACK);
    const result = await weft(
      'stack',
      'deploy',
      '--detach=false',
      '-c',
      `${lab.folder}/stack.yaml`,
      'shop',
    );
    t.equal(result.code, undefined, result.stderr);
    t.equal(readFileSync(loginsFile, 'utf8'), '\n');
  });

  await t.test('a stream arrives at once, and ends with its client', async (t) => {
    const logs = start('service', 'logs', '--follow', '--raw', 'shop_web');
    t.equal(await new Lines(logs).next(), 'hello');
    logs.kill('SIGKILL');
    await noSshIsLeft();
  });

  await t.test('an upgraded connection carries binary data, and can be half-closed', async (t) => {
    const bytes = randomBytes(8_000_000);
    const script = 'cat; echo done >&2; exit 7';
    const child = start('service', 'exec', '-i', 'shop_web', 'sh', '-c', script);
    if (child.stdout === null || child.stderr === null) throw new Error('There is no output');
    child.stdin?.end(bytes);
    const ends = [buffer(child.stdout), text(child.stderr), once(child, 'close')] as const;
    const [output, errors, [code]] = await Promise.all(ends);
    const digestOf = (data: Buffer) => createHash('sha256').update(data).digest('hex');
    t.same([digestOf(output), errors, code], [digestOf(bytes), 'done\n', 7]);
  });

  await t.test('Ctrl-C leaves the connection to the command', async (t) => {
    const script = 'trap "echo bye; exit" TERM; echo up; while :; do sleep 0.1; done';
    const child = start('service', 'run', 'shop_web', 'sh', '-c', script);
    const [lines, closed] = [new Lines(child), once(child, 'close')];
    await lines.until(/^up$/);
    process.kill(-Number(child.pid), 'SIGINT'); // A terminal signals the whole process group.
    t.equal(await lines.next(), 'bye');
    t.same(await closed, [130, null]);
  });

  await t.test('events arrive as a stream, and record the run', async (t) => {
    const events = start('events', '--since', '1h', '--filter', 'event=run');
    t.match(await new Lines(events).next(), / service run .*name=shop_web/);
    events.kill('SIGKILL');
  });

  await t.test('the URL names the user, the port and the socket, which stays text', async (t) => {
    const socket = `${lab.folder}/a b';touch injected;'$(touch injected).sock`;
    symlinkSync(manager.socket, socket);
    const url = `ssh://admin@${manager.host.address}:2222${encodeURI(socket)}`;
    t.match(await weft('-H', url, 'service', 'ls'), { stdout: /shop_web/, stderr: /^$/ });
    t.notOk(existsSync(`${lab.folder}/ssh/injected`));
  });

  await t.test('each failure names its cause', async (t) => {
    const failures = {
      'ssh://stranger@prod': /Permission denied \(publickey\)\.$/,
      'ssh://prod:2223': /port 2223: Connection refused$/,
      'ssh://bare@prod': /weft: not found; expected weft in the PATH of the user on that host$/,
      'ssh://chatty@prod': /the shell on that host prints text when it starts$/,
      'ssh://guest@prod': /weft\.sock: permission denied; only root can use the socket$/,
      [`ssh://prod${lab.folder}/absent`]: /there is no such socket; is the agent running there\?$/,
    };
    for (const [url, reason] of Object.entries(failures)) {
      const { code, stderr } = await weft('-H', url, 'node', 'ls');
      t.equal(code, 1);
      t.ok(stderr.startsWith(`weft: Cannot reach the weft agent at ${url}: `), stderr);
      t.match(stderr.trimEnd(), reason);
    }
    await noSshIsLeft();
  });

  await t.test('dial-stdio carries one plain connection, as in Docker', async (t) => {
    const child = lab.spawn(outside, [`${clientFolder}/ssh`, 'prod', 'weft', 'dial-stdio']);
    child.stdin?.write('GET /_ping HTTP/1.1\r\nHost: weft\r\nConnection: close\r\n\r\n');
    t.equal(await new Lines(child).next(), 'HTTP/1.1 200 OK');
    await noSshIsLeft();
  });
});
