// Entry point of the `npm run` tasks: `node scripts/run.mjs TASK [ARGUMENT…]`. Installs the
// dependencies of the task, then runs the task with the pinned Node.
import { spawn, spawnSync } from 'node:child_process';
import { once } from 'node:events';
import { bundleWeft } from './bundle.mjs';
import { installCnitool } from './cnitool.mjs';
import { CURRENT_ENGINE, installCurrentEngine } from './current-engine.mjs';
import {
  BENCH_PROGRAMS,
  environment,
  installDebianPackages,
  installMissing,
  installPackages,
  installPrograms,
  PACKAGE_PROGRAMS,
  PACKAGE_TEST_PROGRAMS,
  PINNED_NODE,
  requireNode,
  say,
} from './setup.mjs';
import {
  isQuickTest,
  isSystemTest,
  KERNELS_TEST,
  listTests,
  planPools,
  testsOfChanges,
} from './test-plan.mjs';

const BIN = 'node_modules/.bin';
/** Flag of `npm test` that repeats tests with a second Docker engine and a second kernel. */
const MATRIX_FLAG = '--matrix';
/** Timeout of the comparison with Ansible, including the installation of Ansible. */
const ANSIBLE_TIMEOUT_SECONDS = 1_800;
/** Timeout of one run on a Kubernetes cluster, including the installation of Kubernetes. */
const KUBERNETES_TIMEOUT_SECONDS = 1_800;
/** Timeout of each test of the packages, including downloads and debootstrap. */
const PACKAGES_TIMEOUT_SECONDS = 1_800;
/** Timeout of one run with podman or Nomad, including the installation. */
const RUNTIME_TIMEOUT_SECONDS = 3_000;
/** Test of the migration from Docker Swarm that needs a kernel with `ip_vs`. */
const MIGRATION_TEST = 'test/e2e/swarm-ingress-migration.ts';

const TASKS = {
  demo: (args) => {
    installPrograms();
    return node('demo/demo.ts', ...args);
  },
  bench: (args) => {
    installPrograms(BENCH_PROGRAMS);
    return node('bench/bench.ts', ...args);
  },
  test: async (args) => {
    const complete = installPrograms();
    const isRoot = process.geteuid?.() === 0;
    if (!isRoot) say('not root: tests that need network namespaces are skipped');
    else if (!complete) return 1;
    const named = args.filter((arg) => arg !== MATRIX_FLAG);
    const isMatrix = isRoot && args.includes(MATRIX_FLAG);
    const all = listTests().filter((file) => isMatrix || file !== KERNELS_TEST);
    const files = named.length > 0 ? named : all;
    if (!isMatrix) return await runTests(planPools(files));
    if (!hasCurrentEngine()) return (await runTests(planPools(files))) || 1;
    return await runTests(planPools(files, CURRENT_ENGINE));
  },
  kernels: (series) => {
    if (!installPrograms()) return 1;
    process.env.KERNELS = series.length > 0 ? series.join(' ') : '6.1 6.12';
    process.env.PACKET_SHARE ??= '1';
    return runTests(planPools([KERNELS_TEST]));
  },
  migration: async () => {
    if (!installPrograms()) return 1;
    // Swarm's load balancers inherit IP forwarding from the first network namespace. An engine
    // enables it only in its own namespace, which is a lab host here.
    const forward = 'sysctl -qw net.ipv4.ip_forward=1';
    // dockerd gives up on containerd before a busy guest has read that program from the host.
    const preload = 'containerd --version >/dev/null';
    const test = `WEFT_PROGRAM='${await bundleWeft()}' TAP_TIMEOUT=0 '${PINNED_NODE}' ${MIGRATION_TEST}`;
    return await node('scripts/kernel-machine.mjs', '6.1', `${forward} && ${preload} && ${test}`);
  },
  ansible: async () => {
    if (!installPrograms() || !hasCurrentEngine()) return 1;
    if (spawnSync('python3', ['-c', 'import ensurepip']).status !== 0) {
      installDebianPackages(['python3-venv']);
    }
    const job = { files: ['test/clients/ansible.ts'], timeoutSeconds: ANSIBLE_TIMEOUT_SECONDS };
    const jobs = [job, { ...job, env: { WEFT_TEST_DOCKERD: CURRENT_ENGINE } }];
    return await runTests([{ concurrency: 1, jobs }]);
  },
  kubernetes: async () => {
    if (!installPrograms()) return 1;
    const job = {
      files: ['test/kubernetes/helm-release.ts'],
      timeoutSeconds: KUBERNETES_TIMEOUT_SECONDS,
    };
    const jobs = [job, { ...job, env: { WEFT_TEST_FAMILY: 'ipv6' } }];
    return await runTests([{ concurrency: 1, jobs }]);
  },
  podman: async () => {
    if (!installPrograms()) return 1;
    const jobs = [{}, { PODMAN_VERSION: '5.8.2' }].map((env) => ({
      files: ['test/e2e/runtimes.test.ts'],
      env: { PODMAN_CONTAINERS: '200', ...env },
      timeoutSeconds: RUNTIME_TIMEOUT_SECONDS,
    }));
    return await runTests([{ concurrency: 1, jobs }]);
  },
  nomad: async () => {
    if (!installPrograms()) return 1;
    process.env.WEFT_PROGRAM = await bundleWeft();
    const job = { files: ['test/nomad/job.ts'], timeoutSeconds: RUNTIME_TIMEOUT_SECONDS };
    return await runTests([{ concurrency: 1, jobs: [job] }]);
  },
  chart: () => node('scripts/render-chart.ts'),
  cni: () => {
    if (!installPrograms()) return 1;
    process.env.WEFT_TEST_CNITOOL = installCnitool();
    return runTests(planPools(['test/e2e/cni-plugin.test.ts']));
  },
  packages: async () => {
    if (!installPrograms({ ...PACKAGE_PROGRAMS, ...PACKAGE_TEST_PROGRAMS })) return 1;
    const job = { timeoutSeconds: PACKAGES_TIMEOUT_SECONDS };
    const jobs = [
      { ...job, files: ['test/e2e/installed-forms.test.ts'], env: { WEFT_FORMS: 'all' } },
      { ...job, files: ['test/e2e/debian-package.ts'] },
      { ...job, files: ['test/e2e/daemon-set.ts'] },
    ];
    return await runTests([{ concurrency: 1, jobs }]);
  },
  check: () => {
    // Without clang, the check of the BPF bytecode compares only the hash of its sources.
    const hasClang = spawnSync('clang', ['--version']).status === 0;
    if (!hasClang && process.geteuid?.() === 0) installDebianPackages(['clang', 'linux-libc-dev']);
    return check('tsconfig.json');
  },
  ok: async () => {
    const quick = listTests().filter(isQuickTest);
    const first = testsOfChanges(quick);
    const rest = quick.filter((file) => !first.includes(file));
    const pools = [...planPools(first), ...planPools(rest)];
    return (await check('tsconfig.src.json')) || (await runTests(pools, { failFast: true }));
  },
  package: (args) => {
    // Each format needs only some of the programs, so the build reports a missing one itself.
    installMissing(PACKAGE_PROGRAMS);
    return node('scripts/package/main.ts', ...args);
  },
  build: () => node('scripts/build.mjs'),
};

/**
 * Builds the recent Docker Engine if it is missing. Prints the reason and returns false if the
 * build fails.
 */
function hasCurrentEngine() {
  try {
    installCurrentEngine();
    return true;
  } catch (error) {
    say(`${error.message}: tests run with Debian's engine alone, and count as failed`);
    return false;
  }
}

/**
 * Checks types, lint, generated code, imports and comments in parallel. Prints only failures.
 *
 * @param project - TypeScript configuration that selects the files for the type check.
 */
async function check(project) {
  const commands = [
    [`${BIN}/tsc`, '--noEmit', '--project', project],
    [`${BIN}/biome`, 'check', '--error-on-warnings'],
    ['scripts/build-wasm.mjs', '--check'],
    ['scripts/build-bpf.mjs', '--check'],
    ['test/layers.test.ts'],
    ['test/comments.test.ts'],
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

/**
 * Runs pools of tests. The last line of the output counts the passed and failed assertions.
 *
 * @param options - `failFast` skips the remaining pools after a failure.
 */
async function runTests(pools, { failFast = false } = {}) {
  const jobs = pools.flatMap((pool) => pool.jobs).flatMap((job) => job.sequence ?? job);
  if (jobs.some(({ files }) => files.some(isSystemTest))) {
    process.env.WEFT_PROGRAM = await bundleWeft();
  }
  const results = [];
  for (const pool of pools) {
    results.push(await runPool(pool));
    if (failFast && results.at(-1).status !== 0) break;
  }
  const sum = (field) => results.reduce((total, result) => total + result[field], 0);
  const status = results.find((result) => result.status !== 0)?.status ?? 0;
  for (const failure of results.flatMap(({ failures }) => failures))
    console.log(`\nfailed: ${failure}`);
  console.log(`${sum('passed')} passed, ${sum('failed')} failed`);
  return status || (sum('passed') === 0 ? 1 : 0);
}

/** Runs one pool of tests. Prints tap's report on a terminal, and plain TAP otherwise. */
async function runPool(pool) {
  const options = { env: environment() };
  const child = spawn(PINNED_NODE, ['scripts/run-pool.mjs', JSON.stringify(pool)], {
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

/** Extracts the failures from TAP output, for the summary at the end. */
async function failuresIn(text) {
  // Import failures.mjs late, because its npm dependencies are not installed yet in a fresh
  // checkout.
  const failures = await import('./failures.mjs');
  return failures.failuresIn(text);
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
