// Tests of shell completion, with real shells.
import { execFile, spawn, spawnSync } from 'node:child_process';
import { once } from 'node:events';
import { chmodSync, existsSync } from 'node:fs';
import { join } from 'node:path';
import { fileURLToPath } from 'node:url';
import { promisify } from 'node:util';
import { type Test, test } from 'tap';
import { lines, type Routes, startFakeAgent, weft } from './fake-agent.ts';

const STACK = 'com.docker.stack.namespace';
const ODD = 'a$(touch ran)`touch ran`;touch ran\x1b[2J';
const ROUTES: Routes = {
  'GET /services': [
    { Spec: { Name: 'shop_web', Labels: { [STACK]: 'shop' } } },
    { Spec: { Name: 'shop_db', Labels: { [STACK]: 'shop' } } },
    { Spec: { Name: 'api', Labels: { [STACK]: ODD } } },
  ],
  'GET /nodes': [
    { ID: 'n1', Description: { Hostname: 'host1.example' } },
    { ID: 'n2', Description: { Hostname: ODD } },
  ],
  'GET /tasks': ['api.0.a', 'api.1.b', 'api.1.c', 'shop_web.n1.d', 'shop_web.n2.e'].map((Name) => ({
    Name,
  })),
  'GET /networks': [{ Name: 'back' }, { Name: 'ingress' }],
  'GET /secrets': [{ Spec: { Name: 'key' } }],
  'GET /configs': [{ Spec: { Name: 'page' } }],
};

test('completions follow the commands, flags and placeholders of the command tree', async (t) => {
  const agent = await startFakeAgent(t, ROUTES);
  for (const [line, expected] of [
    ['se', 'words service secret'],
    ['help se', 'words service secret'],
    ['--h', 'words --host --help'],
    ['completion ', 'words bash zsh fish'],
    ['node p', 'words ps promote'],
    ['nonsense ', 'words'],
    ['service ps --no-', 'words --no-resolve --no-trunc'],
    ['service remove ', 'words api shop_db shop_web'],
    ['service rm api ', 'words shop_db shop_web'],
    ['service logs -n 5 sh', 'words shop_db shop_web'],
    ['service logs api ', 'words shop_db shop_web'],
    ['service logs api.', 'words api.0 api.1'],
    ['service ps shop_web.', 'words shop_web.host1.example shop_web.n2'],
    ['trace api.1 shop_d', 'words shop_db'],
    ['flows --from=api.', 'words --from=api.0 --from=api.1'],
    ['capture --task a', 'words api.0 api.1'],
    ['stack logs ', 'words shop'],
    ['service scale a', 'words api='],
    ['service ls -f ', 'words id= label= mode= name='],
    ['service ls --format ', 'words table json raw'],
    ['service ls --quiet=', 'words --quiet=true --quiet=false'],
    ['service create --network ', 'words back ingress'],
    ['service create --secret=', 'words --secret=key'],
    ['service create nginx --', 'words'],
    ['service update --config-add ', 'words page'],
    ['service update --secret-rm ', 'words key'],
    ['node update --availability d', 'words drain'],
    ['node inspect ', 'words host1.example n2'],
    ['join-token ', 'words worker manager'],
    ['stack rm ', 'words shop'],
    ['stack deploy -c ', 'files'],
    ['secret create ', 'words'],
    ['secret create name ', 'files'],
  ] as const) {
    const { stdout } = await weft(agent, ['completion', 'words', '--', ...line.split(' ')]);
    t.equal(stdout.replace(/\t.*/g, '').trim().replaceAll('\n', ' '), expected, line);
  }
});

test('completion uses --host, and stays silent if the agent is absent or does not answer', async (t) => {
  const agent = await startFakeAgent(t, ROUTES);
  const mute = await startFakeAgent(t, {
    'GET /secrets': (_: number, response: { flushHeaders(): void }) => response.flushHeaders(),
  });
  for (const [host, stdout] of [
    [agent.host, lines('words', 'key\t')],
    [`${agent.host}.gone`, lines('words')],
    ['no address', lines('words')],
    [mute.host, lines('words')],
  ] as const) {
    const result = await weft(mute, ['completion', 'words', '--', '-H', host, 'secret', 'rm', '']);
    t.same(result, { code: 0, stdout, stderr: '', sleeps: 0 }, host);
  }
});

/** Typed text, and the line after the Tab key. */
const TYPED: readonly (readonly [typed: string, completed: string])[] = [
  ['weft serv', 'weft service '],
  ['weft node update --av', 'weft node update --availability '],
  ['weft node update --availability=d', 'weft node update --availability=drain '],
  ['weft service logs --since=1:2 "a', 'weft service logs --since=1:2 "api" '],
  ['weft service scale shop_w', 'weft service scale shop_web='],
  ['weft stack ps ', 'weft stack ps shop '],
  ['weft stack deploy -c sta', 'weft stack deploy -c stack.yml '],
  ['weft ca --ca-cert=sta', 'weft ca --ca-cert=stack.yml '],
  ['weft secret rm sta', 'weft secret rm sta'],
];

/** Creates a directory with the program `weft` and a file, and the environment of a shell there. */
async function shellHome(t: Test) {
  const agent = await startFakeAgent(t, ROUTES);
  const program =
    process.env.WEFT_PROGRAM ?? fileURLToPath(new URL('../../bin/weft.mjs', import.meta.url));
  const cwd = t.testdir({
    'stack.yml': '',
    weft: `#!/bin/sh\nexec '${process.execPath}' '${program}' "$@"\n`,
  });
  chmodSync(join(cwd, 'weft'), 0o755);
  const { PATH, NODE_COMPILE_CACHE } = process.env;
  const env = { PATH: `${cwd}:${PATH}`, HOME: cwd, TERM: 'dumb', WEFT_HOST: agent.host };
  return { cwd, env: { ...env, NODE_COMPILE_CACHE } };
}

const lacks = (program: string) =>
  spawnSync(program, ['--version']).error !== undefined && `needs ${program}`;

/** Commands that start a shell and load the script. Ctrl-T then prints and clears the line. */
const INTERACTIVE = {
  bash: [
    'bash --norc',
    `source <(weft completion bash); bind -x '"\\C-t": printf "\\n<%s>\\n" "LINE $READLINE_LINE"; READLINE_LINE='`,
  ],
  zsh: [
    'zsh -f',
    'autoload compinit; compinit -D -u; source <(weft completion zsh); ' +
      `show() { printf '\\n<%s>\\n' "LINE $BUFFER"; BUFFER= }; zle -N show; bindkey '^T' show`,
  ],
} as const;

for (const [shell, [start, setup]] of Object.entries(INTERACTIVE)) {
  test(`the Tab key completes in ${shell}`, {
    skip: lacks(shell) || lacks('script'),
  }, async (t) => {
    const home = await shellHome(t);
    // The program `script` gives the shell a terminal.
    const child = spawn('script', ['-qc', start, '/dev/null'], { ...home, timeout: 60_000 });
    const exited = once(child, 'exit');
    const chunks = child.stdout.setEncoding('utf8')[Symbol.asyncIterator]();
    const type = async (keys: string, awaited: RegExp): Promise<string | undefined> => {
      child.stdin.write(keys);
      let shown = '';
      while (!awaited.test(shown)) {
        const { value, done } = await chunks.next();
        if (done === true) throw new Error(`${shell} exited after: ${shown}`);
        shown += value;
      }
      return awaited.exec(shown)?.[1];
    };
    await type(`${setup}; PS1=rea''dy\n`, /ready/);
    for (const [typed, completed] of TYPED) {
      t.equal(await type(`${typed}\t\x14`, /<LINE (.*)>/), completed, typed);
    }
    child.stdin.end('exit\n');
    await exited;
    child.stdout.destroy();
    t.notOk(existsSync(join(home.cwd, 'ran')), 'no name ran as a command');
  });
}

test('fish offers the same words', { skip: lacks('fish') }, async (t) => {
  const home = await shellHome(t);
  const script = 'weft completion fish | source; for line in $argv; complete -C $line; echo .; end';
  const typed = TYPED.map(([line]) => line);
  const { stdout } = await promisify(execFile)('fish', ['-N', '-c', script, ...typed], home);
  const offered = stdout.replace(/\t.*/g, '').split(/^\.\n/m);
  for (const [index, [line, completed]] of TYPED.entries()) {
    const word = completed.replaceAll('"', '').trim().split(' ').at(-1);
    t.equal(offered[index]?.trim(), line === completed ? '' : word, line);
  }
  t.notOk(existsSync(join(home.cwd, 'ran')), 'no name ran as a command');
});
