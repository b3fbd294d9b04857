import { test } from 'tap';
import { WeftCommand } from '../../src/cli/common/command.ts';

function parse(line: string): Record<string, unknown> {
  const command = new WeftCommand('run')
    .option('-d, --detach')
    .option('-q, --quiet')
    .option('--no-trunc')
    .option('-e, --env <value>')
    .argument('[words...]')
    .passThroughOptions()
    .action(() => {});
  command.parse(line.split(' '), { from: 'user' });
  return { ...command.opts(), words: command.args.join(' ') };
}

test('every boolean flag accepts the values of Go’s ParseBool', async (t) => {
  for (const [expected, values] of [
    [true, ['1', 't', 'T', 'true', 'True', 'TRUE']],
    [false, ['0', 'f', 'F', 'false', 'False', 'FALSE']],
  ] as const) {
    for (const value of values) {
      t.strictSame(parse(`--detach=${value} -q=${value} --no-trunc=${value}`), {
        detach: expected,
        quiet: expected,
        trunc: !expected,
        words: '',
      });
    }
  }
  for (const value of ['', 'yes', 'tRUE']) {
    t.throws(() => parse(`-d=${value}`), {
      message: `Cannot use --detach=${value}: expected true or false`,
    });
  }
});

test('flags are read as by Docker, and values and arguments stay unchanged', async (t) => {
  for (const [line, expected] of [
    ['-d --detach=false', { detach: false }],
    ['--detach=false -d', { detach: true }],
    ['-dq=false', { detach: true, quiet: false }],
    ['-d false', { detach: true, words: 'false' }],
    ['-e=A=1', { env: 'A=1' }],
    ['-deA=1', { detach: true, env: 'A=1' }],
    ['--env= -d', { detach: true, env: '' }],
    ['-e --detach=false', { env: '--detach=false' }],
    ['image -d=x -e=1 --', { words: 'image -d=x -e=1 --' }],
    ['-- -d=x', { words: '-d=x' }],
  ] as const) {
    t.strictSame(parse(line), { trunc: true, words: '', ...expected }, line);
  }
  t.throws(() => parse('-e'), /argument missing/);
  t.throws(() => parse('-dx'), /Unknown option '-x'/);
});
