import { test } from 'tap';
import type { AgentOptions } from '../../../src/agent-options.ts';
import { lines, weft } from '../fake-agent.ts';

/** Runs `weft agent`, and returns the command's result with the options that the agent received. */
async function agentWith(flags: string) {
  const started: AgentOptions[] = [];
  const runAgent = async (options: AgentOptions) => void started.push(options);
  const result = await weft(undefined, ['agent', ...flags.split(' ')], { runAgent });
  return { ...result, options: started[0] };
}

test('`agent` passes the fast path flags to the agent', async (t) => {
  for (const [flags, fastPath, port] of [
    ['--fast-path off', 'off', undefined],
    ['--fast-path=auto --fast-path-port 65535', 'auto', 65_535],
    ['--fast-path-port 4789 --data-path-port 5000', 'auto', 4_789],
  ] as const) {
    const { options } = await agentWith(flags);
    t.same([options?.fastPath, options?.fastPathPort], [fastPath, port], flags);
  }
});

test('`agent` starts although its other ports leave no default for the fast path port', async (t) => {
  for (const flags of ['--data-path-port 65535', '--gossip-port 4790']) {
    t.match(await agentWith(flags), { code: 0, options: { fastPath: 'auto' } }, flags);
  }
});

test('`agent` refuses an invalid fast path mode or port', async (t) => {
  const other = 'expected a port other than that of';
  for (const [flags, message] of [
    ['--fast-path on', '--fast-path "on": expected auto or off'],
    ['--fast-path-port 0', '--fast-path-port "0": expected a port from 1 to 65535'],
    ['--fast-path-port 65536', '--fast-path-port "65536": expected a port from 1 to 65535'],
    ['--fast-path-port 4789', `--fast-path-port "4789": ${other} --data-path-port`],
    ['--fast-path-port 7946', `--fast-path-port "7946": ${other} --gossip-port`],
    ['--fast-path-port 900 --gossip-port 900', `--fast-path-port "900": ${other} --gossip-port`],
  ] as const) {
    const { code, stderr, options } = await agentWith(flags);
    t.equal(stderr, lines(`weft: Cannot use ${message}`, "See 'weft agent --help'"));
    t.same([code, options], [1, undefined]);
  }
});

test('completion offers the fast path flags and modes', async (t) => {
  const offered = async (...words: string[]) => {
    const { stdout } = await weft(undefined, ['completion', 'words', '--', 'agent', ...words]);
    return stdout.replace(/\t.*/g, '').trim().split('\n').slice(1);
  };
  t.same(await offered('--fast'), ['--fast-path', '--fast-path-port']);
  t.same(await offered('--fast-path', ''), ['auto', 'off']);
});
