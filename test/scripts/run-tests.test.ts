import { execFileSync, spawnSync } from 'node:child_process';
import { chmodSync } from 'node:fs';
import { test } from 'tap';

interface Stage {
  readonly fillers: Stage['jobs'];
  readonly spareLanes?: readonly number[];
  readonly jobs: readonly { readonly files: readonly string[]; readonly env?: object }[];
}

/** Returns the stages of `npm test` with these arguments, for root on two cores. */
function plan(...args: string[]): readonly Stage[] {
  const script = `
    import { selectSuites } from './scripts/run-tests.mjs';
    import { planPool } from './scripts/test-plan.mjs';
    console.log(JSON.stringify(planPool(selectSuites(${JSON.stringify(args)}, true).suites, {}, 2)));
  `;
  return JSON.parse(String(execFileSync(process.execPath, ['--input-type=module', '-e', script])));
}

function runsOf(stages: readonly Stage[]): string[] {
  return stages
    .flatMap(({ jobs }) => jobs)
    .flatMap(({ files, env = {} }) => files.map((file) => [file, ...Object.values(env)].join(' ')))
    .sort();
}

test('npm test and --rest together run each test of --all once', async (t) => {
  const all = runsOf(plan('--all'));
  t.strictSame(runsOf([...plan(), ...plan('--rest')]), all);
  t.strictSame(runsOf(plan('--matrix')), all);
  t.equal(new Set(all).size, all.length);
});

test('the fault run has the machine to itself, and three managers get room', async (t) => {
  const stages = plan('--all');
  const stageOf = (name: string) =>
    stages.find((stage) => runsOf([stage]).includes(`test/e2e/${name}.test.ts`));
  t.has(stageOf('cluster/fault-run'), { lanes: 1, spareLanes: undefined });
  const room = { lanes: 2, concurrency: 1, jobs: [{ isPreferred: true }] };
  t.has(stageOf('cluster/recovery'), room);
  t.has(stageOf('network/fairness'), room);
  t.strictSame(stageOf('cluster/recovery')?.spareLanes, [1, 3, 5]);
  t.strictSame(stageOf('network/fairness')?.spareLanes, [3, 5], 'heavy traffic gets more');
});

test('no other agents run beside the upgrades', async (t) => {
  const upgrades = 'test/e2e/agent/upgrade.test.ts';
  const stage = plan('--all').find((one) => runsOf([one]).includes(upgrades));
  const files = [...stage!.jobs, ...stage!.fillers].flatMap((job) => job.files);
  t.strictSame(
    files.filter((file) => file.startsWith('test/e2e/')),
    [upgrades],
  );
});

test('files that borrow one cluster share a process, once per engine', async (t) => {
  const [exec, ...borrowers] = ['exec', 'host-config', 'labels'].map(
    (name) => `test/e2e/docker/${name}.test.ts`,
  );
  const jobs = plan('--all', exec!, ...borrowers).flatMap((stage) => stage.jobs);
  t.strictSame(
    jobs.map(({ files }) => files),
    [borrowers, borrowers, [exec], [exec]],
  );
});

test('--seed takes an integer or draws one', async (t) => {
  // The unknown file ends the run before it installs anything.
  const run = (seed: string) =>
    String(spawnSync(process.execPath, ['scripts/run.mjs', 'test', '--seed', seed, 'none']).stderr);
  t.match(run('42'), /^weft: seed 42\n/);
  t.match(run('new'), /^weft: seed \d+\n/);
  for (const seed of ['1.5', '2147483648']) {
    t.match(
      run(seed),
      `Cannot use --seed "${seed}": expected an integer from 0 to 2147483647, or new`,
    );
  }
});

test('.ci/run adds up both test commands, and fails with either', async (t) => {
  const good = 'echo 2 passed, 0 failed';
  const cases = [
    [good, good, 0, '4 passed, 0 failed'],
    ['echo 1 passed, 3 failed; exit 1', good, 1, '3 passed, 3 failed'],
    [good, 'exit 1', 1, '2 passed, 1 failed'],
    [good, 'echo 0 passed, 0 failed; exit 1', 1, '2 passed, 1 failed'],
  ] as const;
  for (const [core, rest, ...expected] of cases) {
    const folder = t.testdir({
      npm: `#!/bin/sh\ncase "$*" in test) ${core};; 'test -- --rest') ${rest};; esac\n`,
    });
    chmodSync(`${folder}/npm`, 0o755);
    const env = { PATH: `${folder}:${process.env.PATH}` };
    const { status, stdout } = spawnSync('.ci/run', { env, encoding: 'utf8' });
    t.strictSame([status, stdout.trimEnd().split('\n').at(-1)], expected);
  }
});
