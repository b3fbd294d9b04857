import { existsSync, readdirSync } from 'node:fs';
import { test } from 'tap';
import { SILENT_LOG } from '../../../src/core/capabilities.ts';
import { removeRunDirectory } from '../../../src/node/files/run-directory.ts';

const OWN = {
  'agent.lock': '',
  flows: '',
  generation: '',
  'generation.new': '',
  'endpoints.jsonl': '',
  contents: { secret: '' },
  etcd: { 'client:0': '', 'node:0': '' },
};

test("a run directory with only the agent's files is removed", async (t) => {
  const run = `${t.testdir({ run: OWN })}/run`;
  await removeRunDirectory(run, SILENT_LOG);
  t.notOk(existsSync(run));
});

test('a shared run directory keeps the files of other programs', async (t) => {
  const run = t.testdir({
    ...OWN,
    etcd: { ...OWN.etcd, member: { db: '' } },
    generations: { a: '' },
    'attachments.json.bak': '',
  });
  await removeRunDirectory(run, SILENT_LOG);
  t.same(readdirSync(run, { recursive: true }).sort(), [
    ...['attachments.json.bak', 'etcd', 'etcd/member', 'etcd/member/db'],
    ...['generations', 'generations/a'],
  ]);
});
