// Defines the tasks `npm run test:NAME`, which are too long for CI or need further downloads. This
// file loads before any package is installed.
import { spawnSync } from 'node:child_process';
import { bundleWeft } from './bundle.mjs';
import { installCnitool } from './cnitool.mjs';
import { CURRENT_ENGINE, hasCurrentEngine } from './current-engine.mjs';
import { runTests } from './run-tests.mjs';
import {
  installDebianPackages,
  installMissing,
  installPrograms,
  PACKAGE_PROGRAMS,
  PACKAGE_TEST_PROGRAMS,
  PINNED_NODE,
  runNode,
} from './setup.mjs';
import { KERNELS_TEST, planPools, TASK_TESTS } from './test-plan.mjs';

/** Timeout of the comparison with Ansible, including the installation of Ansible. */
const ANSIBLE_TIMEOUT_SECONDS = 1_800;
/** Timeout of one run on a Kubernetes cluster, including the installation of Kubernetes. */
const KUBERNETES_TIMEOUT_SECONDS = 1_800;
/** Timeout of each test of the packages, including downloads and debootstrap. */
const PACKAGES_TIMEOUT_SECONDS = 1_800;
/** Timeout of one run with podman, Nomad or the doctor's clusters, including the installation. */
const RUNTIME_TIMEOUT_SECONDS = 3_000;
const BALANCING_PROGRAMS = { '/usr/lib/postgresql': { package: 'postgresql', for: 'long tests' } };
const ARM64_PROGRAMS = {
  'qemu-system-aarch64': { package: 'qemu-system-arm', for: 'tests on arm64' },
  modprobe: { package: 'kmod', for: 'tests on arm64' },
  cpio: { package: 'cpio', for: 'tests on arm64' },
};
const ARM64_TESTS = ['test/e2e/network/packet-path.test.ts', 'test/fast-path/programs.test.ts'];

/** Tasks by name. A task takes the command line's arguments, and returns the exit status. */
export const LONG_TESTS = {
  kernels: (series) => {
    if (!installPrograms()) return 1;
    process.env.KERNELS = series.length > 0 ? series.join(' ') : '6.1 6.12';
    process.env.PACKET_SHARE ??= '1';
    return runTests(planPools([KERNELS_TEST]));
  },
  arm64: async () => {
    if (!installMissing(ARM64_PROGRAMS)) return 1;
    const settings = [
      `WEFT_PROGRAM='${await bundleWeft()}'`,
      `TEST_FILES='${ARM64_TESTS.join(' ')}'`,
      'NODE_COMPILE_CACHE=/run/compile-cache',
      'IS_EMULATED=1 PACKET_SHARE=0.04 FAST_PATH_RUNS=1 TAP_TIMEOUT=0',
    ];
    const command = `${settings.join(' ')} node scripts/import-tests.mjs`;
    return runNode('scripts/kernel-machine.mjs', 'arm64', command);
  },
  migration: async () => {
    if (!installPrograms()) return 1;
    // Swarm's load balancers inherit IP forwarding from the first network namespace. An engine
    // enables it only in its own namespace, which is a lab host here.
    const forward = 'sysctl -qw net.ipv4.ip_forward=1';
    // dockerd gives up on containerd before a busy guest has read that program from the host.
    const preload = 'containerd --version >/dev/null';
    const test = `WEFT_PROGRAM='${await bundleWeft()}' TAP_TIMEOUT=0 '${PINNED_NODE}' ${TASK_TESTS.migration[0]}`;
    return await runNode(
      'scripts/kernel-machine.mjs',
      '6.1',
      `${forward} && ${preload} && ${test}`,
    );
  },
  ansible: async () => {
    if (!installPrograms() || !hasCurrentEngine()) return 1;
    if (spawnSync('python3', ['-c', 'import ensurepip']).status !== 0) {
      installDebianPackages(['python3-venv']);
    }
    const job = { files: TASK_TESTS.ansible, timeoutSeconds: ANSIBLE_TIMEOUT_SECONDS };
    const jobs = [job, { ...job, env: { WEFT_TEST_DOCKERD: CURRENT_ENGINE } }];
    return await runTests([{ concurrency: 1, jobs }]);
  },
  kubernetes: async () => {
    if (!installPrograms()) return 1;
    const job = {
      files: TASK_TESTS.kubernetes,
      timeoutSeconds: KUBERNETES_TIMEOUT_SECONDS,
    };
    const jobs = [job, { ...job, env: { WEFT_TEST_FAMILY: 'ipv6' } }];
    return await runTests([{ concurrency: 1, jobs }]);
  },
  podman: async () => {
    if (!installPrograms()) return 1;
    const jobs = [{}, { PODMAN_VERSION: '5.8.2' }].map((env) => ({
      files: ['test/e2e/cni/runtimes.test.ts'],
      env: { PODMAN_CONTAINERS: '200', ...env },
      timeoutSeconds: RUNTIME_TIMEOUT_SECONDS,
    }));
    return await runTests([{ concurrency: 1, jobs }]);
  },
  nomad: async () => {
    if (!installPrograms()) return 1;
    process.env.WEFT_PROGRAM = await bundleWeft();
    const job = { files: TASK_TESTS.nomad, timeoutSeconds: RUNTIME_TIMEOUT_SECONDS };
    return await runTests([{ concurrency: 1, jobs: [job] }]);
  },
  doctor: async () => {
    if (!installPrograms()) return 1;
    process.env.WEFT_PROGRAM = await bundleWeft();
    const jobs = TASK_TESTS.doctor.map((file) => ({
      files: [file],
      timeoutSeconds: RUNTIME_TIMEOUT_SECONDS,
    }));
    return await runTests([{ concurrency: 1, jobs }]);
  },
  balancing: async (names) => {
    if (!installPrograms(BALANCING_PROGRAMS)) return 1;
    process.env.WEFT_PROGRAM = await bundleWeft();
    const named = names.map((name) => `test/balancing/${name}.ts`);
    const jobs = (named.length > 0 ? named : TASK_TESTS.balancing).map((file) => ({
      files: [file],
      timeoutSeconds: RUNTIME_TIMEOUT_SECONDS,
    }));
    return await runTests([{ concurrency: 1, jobs }]);
  },
  faults: async (flags) => {
    if (!installPrograms()) return 1;
    process.env.WEFT_PROGRAM = await bundleWeft();
    return runNode('test/faults/main.ts', ...flags);
  },
  cni: () => {
    if (!installPrograms()) return 1;
    process.env.WEFT_TEST_CNITOOL = installCnitool();
    return runTests(planPools(['test/e2e/cni/cni-plugin.test.ts']));
  },
  packages: async () => {
    if (!installPrograms({ ...PACKAGE_PROGRAMS, ...PACKAGE_TEST_PROGRAMS })) return 1;
    const job = { timeoutSeconds: PACKAGES_TIMEOUT_SECONDS };
    const jobs = [
      { ...job, files: ['test/e2e/agent/installed-forms.test.ts'], env: { WEFT_FORMS: 'all' } },
      ...TASK_TESTS.packages.map((file) => ({ ...job, files: [file] })),
    ];
    return await runTests([{ concurrency: 1, jobs }]);
  },
};
