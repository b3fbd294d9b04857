import { test } from 'tap';
import { hostsOf, looksLike, stepRunner, stepsOf } from './guide-steps.ts';

test('a guide has files, commands of several lines, and their output', (t) => {
  const guide = [
    ['```yaml', '# a.yaml on host2', 'b: c', '```'],
    ['    one \\', '      --flag', '    two |', '      three'],
    ['```text', '    done', '```'],
    ['```hcl', 'no = "step"', '```'],
  ];
  t.strictSame(stepsOf(guide.map((lines) => lines.join('\n')).join('\n\n')), [
    { command: "cat >a.yaml <<'END' # on host2\nb: c\nEND" },
    { command: 'one \\\n      --flag' },
    { command: 'two |\n      three', shown: '    done\n' },
  ]);
  t.end();
});

test('a comment chooses the hosts of a command', (t) => {
  const of = (command: string) => hostsOf(command, ['host1', 'host2', 'host3'], 'host1').join();
  t.equal(of('echo on host2'), 'host1');
  t.equal(of('one \\\n  --flag    # on host2'), 'host2');
  t.equal(of('one    # on every host'), 'host1,host2,host3');
  t.equal(of('one    # on every other host'), 'host2,host3');
  t.end();
});

test('an output may differ only in what varies, and where the guide omits text', (t) => {
  const shown = '…\nbjs3pnxlj4dj   web.1   host1   Running 6 seconds ago\n';
  const row = '09ei7j8eca5o  web.1  host3  Running less than a second ago';
  t.ok(looksLike(`ID NAME\n${row}\n`, shown));
  t.notOk(looksLike(row.replace('Running', 'Failed'), shown));
  t.notOk(looksLike(row.replace('web.1', 'web.2'), shown));
  t.notOk(looksLike(`${row}\nWARNING`, shown));
  t.end();
});

test('a command that the guide calls failing must fail, and no other may', async (t) => {
  const refused = Object.assign(new Error('refused'), { stdout: '', stderr: 'no' });
  const run = (command: string) =>
    stepRunner(t, [{ command }], async () => {
      if (command.startsWith('false')) throw refused;
      return { stdout: 'yes', stderr: '' };
    })(command);
  t.equal(await run('false # fails'), 'no');
  await t.rejects(run('true # fails'), /Expected this command to fail/);
  await t.rejects(run('false'), /refused/);
});
