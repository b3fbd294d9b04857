// `node scripts/run.mjs TASK [ARGUMENT…]`: sets the checkout up as far as the task needs it, then runs
// the task with the pinned Node. What `npm run` calls.
import { spawn, spawnSync } from 'node:child_process';
import { once } from 'node:events';
import { existsSync, readdirSync } from 'node:fs';
import { join } from 'node:path';
import { bundleWeft } from './bundle.mjs';
import { CURRENT_ENGINE, installCurrentEngine } from './current-engine.mjs';
import {
  environment,
  installPackages,
  installPrograms,
  PINNED_NODE,
  requireNode,
  say,
} from './setup.mjs';

const BIN = 'node_modules/.bin';
/** Makes test/support/docker-engine.ts start the current engine. */
const ENGINE_VARIABLE = `WEFT_TEST_DOCKERD=${CURRENT_ENGINE}`;
/** How many quick test files share a process. */
const LOT_FILES = 12;
/** Tests of whole hosts. */
const isSystemTest = (file) => file.startsWith('test/e2e/');
/** System tests that carry traffic at a rate, or watch how soon something happens: nothing runs beside them. */
const ALONE = [
  'test/e2e/docker-churn.test.ts',
  'test/e2e/fairness.test.ts',
  'test/e2e/host-ports.test.ts',
  'test/e2e/host-repair.test.ts',
  'test/e2e/packet-threads.test.ts',
  'test/e2e/port-readiness.test.ts',
  'test/e2e/restart.test.ts',
  'test/e2e/rolling-update.test.ts',
  'test/e2e/upgrade.test.ts',
];
/** System tests that run with Debian's Docker engine, and again with a current one. */
const BOTH_ENGINES = [
  'test/e2e/docker-names.test.ts',
  'test/e2e/docker-network.test.ts',
  'test/e2e/docker-plugin.test.ts',
  'test/e2e/docker-story.test.ts',
  'test/e2e/docker-tasks.test.ts',
  'test/e2e/labels.test.ts',
];
/** Test of the packet path under other kernels: takes both processors for minutes, and time for many tests. */
const KERNELS = 'test/e2e/kernels.test.ts';
/** Timeout of that test, in seconds. */
const KERNELS_SECONDS = 3_600;
const isAlone = (file) => ALONE.includes(file) || file === KERNELS;
const isQuick = (file) => !isSystemTest(file) && !file.endsWith('.slow.test.ts');

const TASKS = {
  demo: (args) => {
    installPrograms();
    return node('demo/demo.ts', ...args);
  },
  bench: (args) => {
    installPrograms();
    return node('bench/bench.ts', ...args);
  },
  test: async (args) => {
    const complete = installPrograms();
    if (process.geteuid?.() !== 0) say('not root: tests that need network namespaces are skipped');
    else if (!complete) return 1;
    else if (args.length === 0 && !hasCurrentEngine()) return (await tests(testFiles())) || 1;
    return await tests(args.length > 0 ? args : testFiles());
  },
  kernels: (series) => {
    if (!installPrograms()) return 1;
    process.env.KERNELS = series.length > 0 ? series.join(' ') : '6.1 6.12';
    process.env.PACKET_SHARE ??= '1';
    return tests([KERNELS]);
  },
  check: () => check(),
  ok: async () => (await check()) || (await tests(testFiles().filter(isQuick))),
  build: () => node('scripts/build.mjs'),
};

/** Builds the current engine if it is missing; says why if that fails. */
function hasCurrentEngine() {
  try {
    installCurrentEngine();
    return true;
  } catch (error) {
    say(`${error.message}: tests run with Debian's engine alone, and count as failed`);
    return false;
  }
}

/** Types, linter, generated code and layers, all at once; what they say is printed one by one. */
async function check() {
  const commands = [
    [`${BIN}/tsc`, '--noEmit'],
    [`${BIN}/biome`, 'check', '--error-on-warnings'],
    ['scripts/build-wasm.mjs', '--check'],
    ['test/layers.test.ts'],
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

/** Runs test files; the last line says how many assertions passed and failed. */
async function tests(files) {
  const slow = files.filter((file) => !isQuick(file) && !isSystemTest(file));
  const again = existsSync(CURRENT_ENGINE)
    ? files
        .filter((file) => BOTH_ENGINES.includes(file))
        .map((file) => `${ENGINE_VARIABLE} ${file}`)
    : [];
  // System tests have agents and peers of their own, and wait for them much of the time.
  const groups = [
    { jobs: 2, lots: [...slow, ...lotsOf(files.filter(isQuick))] },
    {
      jobs: 3,
      lots: [...again, ...files.filter((one) => isSystemTest(one) && !isAlone(one))],
    },
    { jobs: 1, lots: files.filter((file) => ALONE.includes(file)) },
    { jobs: 1, lots: files.filter((file) => file === KERNELS), seconds: KERNELS_SECONDS },
  ];
  if (files.some(isSystemTest)) process.env.WEFT_PROGRAM = await bundleWeft();
  const results = [];
  for (const group of groups) if (group.lots.length > 0) results.push(await runTap(group));
  const sum = (field) => results.reduce((total, result) => total + result[field], 0);
  const status = results.find((result) => result.status !== 0)?.status ?? 0;
  for (const failure of results.flatMap(({ failures }) => failures))
    console.log(`\nfailed: ${failure}`);
  console.log(`${sum('passed')} passed, ${sum('failed')} failed`);
  return status || (sum('passed') === 0 ? 1 : 0);
}

/** Files that share a process, which takes longer to start than most of them to run. */
function lotsOf(files) {
  const lots = [];
  for (let first = 0; first < files.length; first += LOT_FILES) {
    lots.push(files.slice(first, first + LOT_FILES).join(' '));
  }
  return lots;
}

/** Runs lots of test files; for people tap draws what comes of it, a log gets it as it is. */
async function runTap({ jobs, lots, seconds }) {
  const limit = seconds === undefined ? {} : { TAP_TIMEOUT: String(seconds) };
  const options = { env: { ...environment(), ...limit } };
  const child = spawn(PINNED_NODE, ['scripts/test-files.mjs', `${jobs}`, ...lots], {
    ...options,
    stdio: ['ignore', 'pipe', 'inherit'],
  });
  const viewer = process.stdout.isTTY
    ? spawn(PINNED_NODE, [`${BIN}/tap`, '--disable-coverage', '-'], {
        ...options,
        stdio: ['pipe', 'inherit', 'inherit'],
      })
    : undefined;
  let text = '';
  child.stdout.on('data', (chunk) => {
    (viewer?.stdin ?? process.stdout).write(chunk);
    text += chunk;
  });
  const drawn = viewer && once(viewer, 'close');
  const [status] = await once(child, 'close');
  viewer?.stdin.end();
  await drawn;
  const summary = /^# \{ total: \d+(?:, pass: (\d+))?(?:, fail: (\d+))?/m;
  const [, passed = '0', failed = '0'] = summary.exec(text) ?? [];
  return {
    status: status ?? 1,
    passed: Number(passed),
    failed: Number(failed),
    failures: Number(failed) > 0 ? await failuresIn(text) : [],
  };
}

/** Where tests failed, told once more at the end, where people look first. */
async function failuresIn(text) {
  // It needs packages, which a fresh checkout does not have when this file is read.
  const failures = await import('./failures.mjs');
  return failures.failuresIn(text);
}

function testFiles(folder = 'test') {
  return readdirSync(folder, { recursive: true, encoding: 'utf8' })
    .map((file) => join(folder, file))
    .filter((file) => file.endsWith('.test.ts'))
    .sort();
}

function node(...args) {
  const { status, error } = spawnSync(PINNED_NODE, args, { stdio: 'inherit', env: environment() });
  if (error !== undefined) throw error;
  return status ?? 1;
}

requireNode();
const [name = '', ...args] = process.argv.slice(2);
const task = TASKS[name];
if (task === undefined) {
  say(`no task ${JSON.stringify(name)}: expected one of ${Object.keys(TASKS).join(', ')}`);
  process.exit(1);
}
try {
  installPackages();
  process.exitCode = await task(args);
} catch (error) {
  say(error.message);
  process.exitCode = 1;
}
