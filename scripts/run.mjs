// Entry point of the `npm run` tasks: `node scripts/run.mjs TASK [ARGUMENT…]`. Installs the
// dependencies of the task, then runs the task with the pinned Node.
import { spawn, spawnSync } from 'node:child_process';
import { once } from 'node:events';
import { existsSync } from 'node:fs';
import { availableParallelism } from 'node:os';
import { runQuickTests, runTests } from './run-tests.mjs';
import {
  BENCH_PROGRAMS,
  BIN,
  DEMO_PROGRAMS,
  environment,
  installDebianPackages,
  installMissing,
  installPackages,
  PACKAGE_PROGRAMS,
  PINNED_NODE,
  PROGRAMS,
  requireNode,
  runNode,
  say,
} from './setup.mjs';
import { printHelp } from './task-help.mjs';
import { changedFiles } from './test-plan.mjs';

/** Default number of tsc's type checkers. */
const CHECKERS_MAX = 4;

const TASKS = {
  demo: (args) => {
    installMissing(DEMO_PROGRAMS);
    return runNode('demo/demo.ts', ...args);
  },
  bench: (args) => {
    installMissing({ ...PROGRAMS, ...BENCH_PROGRAMS });
    return runNode('bench/bench.ts', ...args);
  },
  test: runTests,
  chart: () => runNode('scripts/render-chart.ts'),
  check: () => {
    // Without clang, the check of the BPF bytecode compares only the hash of its sources.
    const hasClang = spawnSync('clang', ['--version']).status === 0;
    if (!hasClang && process.geteuid?.() === 0) installDebianPackages(['clang', 'linux-libc-dev']);
    return check(['tsconfig.json', 'src/features/dashboard/page/tsconfig.json'], ['.']);
  },
  ok: async () => {
    // Without any file, as in a checkout without history, Biome lints everything.
    const changed = changedFiles().filter(existsSync);
    return (await check(['tsconfig.src.json'], changed)) || (await runQuickTests());
  },
  package: (args) => {
    // Each format needs only some of the programs, so the build reports a missing one itself.
    installMissing(PACKAGE_PROGRAMS);
    return runNode('scripts/package/main.ts', ...args);
  },
  build: () => runNode('scripts/build.mjs'),
};

/**
 * Checks types, lint, generated code, imports, comments and the selection of tests in parallel.
 * Prints only failures.
 *
 * @param projects - TypeScript configurations that select the files for the type check.
 * @param linted - Files and folders to lint.
 */
async function check(projects, linted) {
  // Each checker resolves the shared types again, so more of them help only on idle cores.
  const checkers = String(Math.min(Math.ceil(availableParallelism() / 2), CHECKERS_MAX));
  const commands = [
    ...projects.map((project) => [`${BIN}/tsc`, '--noEmit', '--checkers', checkers, '-p', project]),
    [`${BIN}/biome`, 'check', '--error-on-warnings', '--no-errors-on-unmatched', ...linted],
    ['scripts/build-wasm.mjs', '--check'],
    ['scripts/build-bpf.mjs', '--check'],
    ['scripts/generate-api.ts', '--check'],
    ['scripts/generate-reference.ts', '--check'],
    ['test/layers.test.ts'],
    ['test/comments.test.ts'],
    ['test/chance.test.ts'],
    ['test/wall-clock.test.ts'],
    ['scripts/check-selection.mjs'],
  ];
  const results = await Promise.all(commands.map(capture));
  const failed = results.filter(({ status }) => status !== 0);
  for (const { text } of failed) process.stdout.write(text);
  return failed[0]?.status ?? 0;
}

async function capture(args) {
  const child = spawn(PINNED_NODE, args, { stdio: ['ignore', 'pipe', 'pipe'], env: environment() });
  let text = '';
  for (const stream of [child.stdout, child.stderr]) {
    stream.on('data', (chunk) => {
      text += chunk;
    });
  }
  const [status] = await once(child, 'close');
  return { status: status ?? 1, text };
}

const [name = '', ...args] = process.argv.slice(2);
const task = TASKS[name];
if (task === undefined) {
  say(`no task ${JSON.stringify(name)}: expected one of ${Object.keys(TASKS).join(', ')}`);
  process.exit(1);
}
if (args.includes('--help') || args.includes('-h')) process.exit(printHelp(name));
requireNode();
try {
  installPackages();
  process.exitCode = await task(args);
} catch (error) {
  say(error.message);
  process.exitCode = 1;
}
