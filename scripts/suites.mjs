// The table of test suites: `npm test -- --suite NAME`. This file loads before any package is
// installed.
import { spawnSync } from 'node:child_process';
import { existsSync } from 'node:fs';
import { installCnitool } from './cnitool.mjs';
import {
  installDebianPackages,
  PACKAGE_PROGRAMS,
  PACKAGE_TEST_PROGRAMS,
  PINNED_NODE,
  runNode,
} from './setup.mjs';

/**
 * Debian release of the second Docker Engine. Debian 13 has only Docker 26, whose DNS and firewall
 * rules differ from those since 28. For a new engine version, review `src/io/docker/api-version.ts`.
 */
const ENGINE_RELEASE = 'forky';
const CURRENT_ENGINE = `/var/cache/weft-tests/dockerd-${ENGINE_RELEASE}`;
/** Debian release whose HAProxy has the version of the proxy's default image. */
const HAPROXY_RELEASE = 'trixie';

const SLOW_FILES = [
  'cli/{access-paths,completion,concurrent-changes,docker-parity,process}',
  'cli/cluster/{drain-progress,encryption-modes}',
  'cli/host/agent-settings',
  'cli/service/{canary,change-progress,earlier-scripts,rule-progress,scaling-commands,service}',
  'cli/service/{service-parity,service-wait}',
  'cli/spec/{access-flags,policy-flags,service-host-flags}',
  'core/{go-template-bytes,memory-order}',
  'dataplane/{capture,capture-recorder,earlier-tables,encryption,hot-path,port-writer,segments}',
  'dataplane/{sockets-model,table-clock,table-files}',
  'dataplane/fast-path/{both-paths,chunks,entries,hot-path,programs,recording,shared-ports}',
  'dataplane/multicast/hot-path',
  'dataplane/noise/secure-channels',
  'dataplane/rules/rule-table',
  'deploy/alert-rules',
  'dns/{forwarder,zone-model}',
  'features/on-local-nodes',
  'features/addresses/cli/address-commands',
  'features/addresses/manager/floating-addresses',
  'features/addresses/node/address-link-rules',
  'features/balancing/node/detection-cost',
  'features/cni/cli/plugin-copy',
  'features/containers/driver/container-labels',
  'features/containers/manager/discovered-services',
  'features/containers/node/merged-lines',
  'features/dashboard/node/dashboard-listener',
  'features/dashboard/page/{map-layout,page}',
  'features/diagnostics/node/pcapng',
  'features/diagnostics/recorder/failed-tasks',
  'features/doctor/node/firewall-model',
  'features/exec/node/exec-answers',
  'features/flows/node/{flow-follower,history-cost}',
  'features/http/acme/{acme-thread,name-check}',
  'features/http/cli/renew-command',
  'features/http/manager/{certificates,name-watch,renewal-windows}',
  'features/http/manager/{certificate-sources,dns-orders,lego-job}',
  'features/scaling/manager/scaling',
  'features/stacks/cli/{content-versions,stack-adoption,stack-dry-run,stack-redeploy,stack-wait}',
  'features/stacks/compose/{cases,config,deployed}',
  'features/stacks/import/{import-command,swarm-import}',
  'fuzz/{corpus,engine}',
  'gossip/{cost,distant-members,endpoint-model,endpoint-sync,fuzz,record-confirmation,restarts}',
  'gossip/{simulation,simulation-large,transport,wire}',
  'host/{auto-join,recorded-states}',
  'io/{host-facts-kernel,metrics,tcp-checks,thread-mappings}',
  'io/docker/{docker-proxy,dockerode,engine-devices}',
  'io/http/{connection-limit,http-proxy,persistent-connections,unauthenticated-clients}',
  'io/linux/{control-groups,datagram-fallback,datagram-queue,fast-path-host,interrupted-calls}',
  'io/linux/{file-system,linux-network,port-activity,service-readiness,sysctls-kernel}',
  'io/nftables/{bridge-client-rules,container-rules,port-owner-rules}',
  'io/pki/{certificate-thread,certificates,tls}',
  'io/routing/conntrack',
  'kubernetes/manifests',
  'manager/events',
  'manager/api/{api-swarm,openapi,wrong-input}',
  'manager/objects/{gossip-keys,leases-model,service-access,task-templates}',
  'manager/orchestration/{canary,node-faults,orchestration,rolling-update,incremental-pass}',
  'manager/orchestration/{update-model,volume-reports,volumes}',
  'manager/spec/accepted-settings',
  'node/{node-lifecycle,node-wiring}',
  'node/dns/zone-model',
  'node/dns/server/dns-server',
  'node/files/node-certificate',
  'node/forwarding/{sticky-clients,table-model}',
  'node/gossip/{returning-nodes,silent-nodes}',
  'node/host-network/{host-routes,ip-forwarding}',
  'node/queries/cluster-queries',
  'node/session/{manager-requests,recovery-model,session-client,session-logs}',
  'node/tasks/{draining,readiness,task-listeners,veth-pair}',
  'packages/{manual-pages,purge}',
  'releases/surface',
  'routing-mesh/{flow-reader,hot-path,leaks,maglev,mesh,mss-clamp,policies}',
  'routing-mesh/connections/{connection-table,shared-connections,shared-table}',
  'runtime/{confinement,ended-from-outside,full-disk,killed-agent,older-supervisor,oom-score}',
  'runtime/{process-runtime,task-executor,task-log,task-privileges}',
  'runtime/docker/docker-runtime',
  'scripts/{bundle-libraries,check-selection,run,run-pool,run-tests}',
  'simulation/*',
  'store/{state-key,store-backup,store-copy,store-etcd,store-sqlite}',
  'store/etcd/{etcd-client,etcd-failures,etcd-member,late-failure,leadership,member-process}',
  'store/etcd/{etcd-program,hung-member,peer-tunnels}',
  'support/seed',
  'support/churn/name-watch',
];

/**
 * Groups of system tests that borrow a cluster in turn. Each group runs in one process, in the order
 * of its paths. A file inherits the cluster that the file before it has borrowed, if it fits.
 */
export const CLUSTER_GROUPS = [
  [
    'e2e/{cluster/ssh,diagnostics/capture,http/own-certificates,http/visibility,network/ipv6}',
    'e2e/http/protected-routes',
    'e2e/services/{canary,in-force,logs,proxies,service-flags,service-run,stack}',
  ],
  [
    'e2e/cni/cni-plugin',
    'e2e/network/{encrypted,multicast,traffic-rules}',
    'e2e/services/{ejections,floating-drain,floating-failover}',
  ],
  ['e2e/network/idle-connections', 'e2e/services/lost-tasks'],
  [
    'e2e/docker/docker-{forwarding,network,tasks}',
    'e2e/docker/{host-config,labels,private-registry,task-names}',
  ],
  [
    'e2e/guides/{commands-and-jobs,docker,floating-addresses,http,load-balancing,networking}',
    'e2e/guides/{rules,services,stacks,troubleshooting,updates,volumes}',
  ],
];

/**
 * Suites by name. A pattern is a path below `test` without `.test.ts`, and may have `*` and `{a,b}`.
 *
 * - `files`: patterns of the suite's own files. A file belongs to the first suite that matches.
 * - `repeats`: patterns of other suites' files, which this suite runs again.
 * - `shares`: patterns of files that may share a process. They must leave no global state behind.
 * - `sharedSeconds`: target duration of such a process, which loads and optimizes its modules once.
 * - `runs`: `always` for `npm test`, `ci` for the rest of `--all`. Other suites run only on request.
 * - `stage`: a stage of `test-plan.mjs`. By default, nothing runs beside a file.
 * - `variants`: environment variables. Each file runs once per entry.
 * - `programs`, `install`: further Debian programs, and a function that installs anything else.
 * - `run`: replaces the runner. Takes the files and the remaining arguments; returns the exit status.
 */
export const SUITES = {
  kernel: {
    about: 'a smoke test of both packet paths under Linux 6.1, in a VM',
    files: ['e2e/network/kernels'],
    runs: 'ci',
    stage: 'preferred',
    timeoutSeconds: 3_600,
  },
  kernels: {
    about: 'both packet paths at full size under Linux 6.1 and 6.12, or under $KERNELS',
    repeats: ['e2e/network/kernels'],
    variants: (process.env.KERNELS ?? '6.1 6.12')
      .split(' ')
      .map((KERNELS) => ({ KERNELS, PACKET_SHARE: process.env.PACKET_SHARE ?? '1' })),
    timeoutSeconds: 3_600,
  },
  arm64: {
    about: 'both packet paths and the BPF programs on an emulated arm64 machine',
    repeats: ['e2e/network/packet-path', 'dataplane/fast-path/programs'],
    programs: {
      'qemu-system-aarch64': { package: 'qemu-system-arm', for: 'tests on arm64' },
    },
    run: runOnArm64,
  },
  migration: {
    about: 'a migration from Docker Swarm with an ingress port, in a VM that has ip_vs',
    files: ['e2e/docker/swarm-ingress-migration'],
    run: runWithEngine,
  },
  'cgroup-v2': {
    about: 'limits and figures of containers and processes, in a VM that has cgroup v2',
    files: ['e2e/docker/cgroup-v2'],
    run: runWithEngine,
  },
  faults: {
    about:
      'fault runs: [--sites] [--seeds LIST] [--seconds N] [--jobs N] [--busy-loops N] [--keep] [--judge FILE]',
    programs: { conntrack: { package: 'conntrack', for: 'fault runs' } },
    run: (_, flags) => runNode('test/faults/main.ts', ...flags),
  },
  simulation: {
    about: 'fault runs on a simulated cluster: [--seeds LIST] [--seconds N] [--jobs N] [--keep]',
    run: (_, flags) => runNode('test/simulation/main.ts', ...flags),
  },
  soak: {
    about: 'two hours of churn, in which no agent may grow: [--minutes N]',
    run: (_, flags) => runNode('test/soak/main.ts', ...flags),
  },
  ansible: {
    about: "Ansible's results on weft and on both engines",
    files: ['clients/ansible'],
    variants: [{}, { WEFT_TEST_DOCKERD: CURRENT_ENGINE }],
    install: installForAnsible,
    timeoutSeconds: 1_800,
  },
  balancing: {
    about: 'long runs of balancing, scaling and failover',
    files: ['balancing/*'],
    timeoutSeconds: 3_000,
  },
  cni: {
    about: 'weft-cni with the real libcni',
    repeats: ['e2e/cni/cni-plugin'],
    install: () => {
      process.env.WEFT_TEST_CNITOOL = installCnitool();
    },
  },
  doctor: {
    about: 'weft doctor on a fresh cluster for each fault',
    files: ['doctor/*'],
    timeoutSeconds: 3_000,
  },
  kubernetes: {
    about: 'the Helm chart on a real cluster',
    files: ['kubernetes/cluster/*'],
    timeoutSeconds: 1_800,
  },
  'kubernetes-ipv6': {
    about: 'the Helm chart on a real cluster that has only IPv6',
    repeats: ['kubernetes/cluster/helm-release'],
    variants: [{ WEFT_TEST_FAMILY: 'ipv6' }],
    timeoutSeconds: 1_800,
  },
  nomad: {
    about: 'the job of deploy/nomad with a real Nomad',
    files: ['nomad/job'],
    timeoutSeconds: 3_000,
  },
  packages: {
    about: "every package, the .deb and the guides on booted Debian hosts, and the DaemonSet's pod",
    files: [
      'packages/{daemon-set,debian-package,managers,npm-package,reboots}',
      'packages/guides/*',
    ],
    repeats: ['e2e/agent/installed-forms'],
    variants: [{ WEFT_FORMS: 'all' }],
    programs: { ...PACKAGE_PROGRAMS, ...PACKAGE_TEST_PROGRAMS },
    timeoutSeconds: 1_800,
  },
  podman: {
    about: "200 containers with Debian's podman and with podman 5",
    repeats: ['e2e/cni/runtimes'],
    variants: [{ PODMAN_CONTAINERS: '200' }, { PODMAN_CONTAINERS: '200', PODMAN_VERSION: '5.8.2' }],
    timeoutSeconds: 3_000,
  },
  swarm: {
    about: 'the names of 30 generated stacks, etcd and Redis, on weft and on a real Docker Swarm',
    files: ['swarm/*'],
    repeats: ['e2e/docker/swarm-names'],
    variants: [{ SWARM_SEEDS: 'all' }],
    timeoutSeconds: 3_000,
  },
  engine: {
    about: 'the system tests of containers, with a current Docker Engine',
    repeats: [
      'e2e/docker/docker-{api,forwarding,names,network,plugin,story,tasks}',
      'e2e/docker/{exec,front-ends,host-config,labels,private-registry,templates,tool-socket}',
      'e2e/docker/{slow-engine,task-names}',
    ],
    runs: 'ci',
    stage: 'parallel',
    variants: [{ WEFT_TEST_DOCKERD: CURRENT_ENGINE }],
    install: installEngineAndHaproxy,
  },
  tools: {
    about: 'Traefik from conda-forge as a container: 2.11 on the older engine, 3.7 on the current',
    files: ['e2e/tools/traefik'],
    runs: 'ci',
    stage: 'parallel',
    variants: [{ TRAEFIK: 'old' }, { WEFT_TEST_DOCKERD: CURRENT_ENGINE }],
    install: installForTools,
  },
  'hand-over': {
    about: 'the commands of docs/guide/traefik.md, with Traefik 3.7 behind the HTTP proxy',
    files: ['e2e/tools/traefik-hand-over'],
    runs: 'ci',
    stage: 'parallel',
    install: installForTools,
  },
  guide: {
    about: 'the commands of docs/guide/first-site.md, with pebble and a current Docker Engine',
    files: ['e2e/tools/first-site'],
    runs: 'ci',
    stage: 'parallel',
    variants: [{ WEFT_TEST_DOCKERD: CURRENT_ENGINE }],
    install: installEngineAndHaproxy,
  },
  core: {
    about: 'system tests of the main features, of restarts and of lost managers',
    files: [
      'e2e/agent/restart',
      'e2e/cluster/managers',
      'e2e/docker/volumes',
      'e2e/http/routes',
      'e2e/network/packet-path',
    ],
    runs: 'always',
    stage: 'heavy',
    install: installHaproxy,
  },
  'old-peer': {
    about: 'both packet paths to an agent of an earlier release',
    repeats: ['e2e/network/packet-path'],
    runs: 'ci',
    stage: 'heavy',
    variants: [{ PEER_RELEASE: '0.2.0' }],
  },
  alone: {
    about: 'one short fault run, and false alarms at a distance; nothing runs beside them',
    files: ['e2e/cluster/fault-run', 'e2e/sites/distance'],
    runs: 'ci',
  },
  managers: {
    about: 'system tests with three managers, which get more CPU time than the tests beside them',
    files: [
      'e2e/cluster/{address-change-managers,existing-etcd}',
      'e2e/cluster/{host-replacement,manager-chaos,recovery,slow-disk}',
      'e2e/sites/three-sites',
    ],
    runs: 'ci',
    stage: 'preferred',
  },
  upgrades: {
    about: 'rolling upgrades from each release under load; no other real agents run beside them',
    files: ['e2e/agent/upgrade'],
    runs: 'ci',
    stage: 'releases',
    install: installHaproxy,
  },
  serial: {
    about:
      'system tests with heavy traffic or an exact sequence of leaders, which also get more CPU time',
    files: [
      'e2e/agent/host-repair',
      'e2e/docker/docker-churn',
      'e2e/http/certificates',
      'e2e/http/wildcards',
      'e2e/network/{fairness,host-ports,packet-threads}',
    ],
    runs: 'ci',
    stage: 'heavy',
    install: installHaproxy,
  },
  system: {
    about: 'system tests with agents on several hosts',
    files: ['e2e/*'],
    runs: 'ci',
    stage: 'parallel',
    install: installHaproxy,
  },
  scenarios: {
    about: 'system tests on a simulated cluster, which share a process',
    files: ['simulation/scenarios/*'],
    shares: ['*'],
    sharedSeconds: 120,
    runs: 'ci',
    stage: 'filler',
  },
  slow: {
    about: 'unit tests that need root, their own process or more than about a second',
    files: SLOW_FILES,
    shares: [
      'cli/{access-paths,concurrent-changes}',
      'cli/cluster/*',
      'cli/service/{canary,change-progress,earlier-scripts,rule-progress,scaling-commands}',
      'cli/service/{service,service-wait}',
      'cli/spec/*',
      'core/go-template-bytes',
      'dataplane/noise/secure-channels',
      'dns/zone-model',
      'features/addresses/*',
      'features/containers/driver/container-labels',
      'features/containers/manager/discovered-services',
      'features/dashboard/page/map-layout',
      'features/diagnostics/*',
      'features/flows/node/flow-follower',
      'features/http/cli/renew-command',
      'features/http/manager/{certificates,name-watch,renewal-windows}',
      'features/http/manager/{certificate-sources,dns-orders,lego-job}',
      'features/scaling/manager/scaling',
      'features/stacks/*',
      'gossip/{cost,distant-members,endpoint-model,endpoint-sync,fuzz,record-confirmation}',
      'gossip/{restarts,simulation,wire}',
      'host/auto-join',
      'kubernetes/manifests',
      'manager/events',
      'manager/api/api-swarm',
      'manager/objects/*',
      'manager/orchestration/*',
      'manager/spec/accepted-settings',
      'node/dns/zone-model',
      'node/forwarding/*',
      'node/gossip/*',
      'node/session/{manager-requests,session-client,session-logs}',
      'node/tasks/{draining,readiness}',
      'releases/surface',
      'routing-mesh/{leaks,maglev,mesh,mss-clamp}',
      'routing-mesh/connections/connection-table',
      'runtime/task-executor',
      'runtime/docker/docker-runtime',
      'store/{state-key,store-backup,store-copy,store-sqlite}',
    ],
    sharedSeconds: 60,
    runs: 'always',
    stage: 'filler',
  },
  quick: {
    about: 'all other unit tests; several files share a process',
    files: ['*'],
    shares: ['*'],
    sharedSeconds: 12,
    runs: 'always',
    stage: 'filler',
  },
};

function runOnArm64(files) {
  const settings = [
    `WEFT_PROGRAM='${process.env.WEFT_PROGRAM}'`,
    `TEST_FILES='${files.join(' ')}'`,
    'NODE_COMPILE_CACHE=/run/compile-cache',
    'IS_EMULATED=1 PACKET_SHARE=0.04 FAST_PATH_RUNS=1 TAP_TIMEOUT=0',
  ];
  const command = `${settings.join(' ')} node scripts/import-tests.mjs`;
  return runNode('scripts/kernel-machine.mjs', 'arm64', command);
}

function runWithEngine([file]) {
  // Swarm's load balancers inherit IP forwarding from the first network namespace. An engine
  // enables it only in its own namespace, which is a lab host here.
  const forward = 'sysctl -qw net.ipv4.ip_forward=1';
  // dockerd gives up on containerd before a busy guest has read that program from the host.
  const preload = 'containerd --version >/dev/null';
  const test = `WEFT_PROGRAM='${process.env.WEFT_PROGRAM}' TAP_TIMEOUT=0 '${PINNED_NODE}' ${file}`;
  return runNode('scripts/kernel-machine.mjs', '6.1', `${forward} && ${preload} && ${test}`);
}

function installFromDebian(program, release) {
  const path = `/var/cache/weft-tests/${program}-${release}`;
  if (existsSync(path)) return;
  if (runNode('scripts/newer-debian.ts', program, release, path) !== 0) {
    throw new Error(`Cannot install ${program} of Debian ${release}`);
  }
}

function installCurrentEngine() {
  installFromDebian('dockerd', ENGINE_RELEASE);
}

function installHaproxy() {
  // Only root can write to the cache. Other users skip the tests that need the program.
  if (process.geteuid() === 0) installFromDebian('haproxy', HAPROXY_RELEASE);
}

function installEngineAndHaproxy() {
  installCurrentEngine();
  installHaproxy();
}

function installForAnsible() {
  installCurrentEngine();
  if (spawnSync('python3', ['-c', 'import ensurepip']).status !== 0) {
    installDebianPackages(['python3-venv']);
  }
}

function installForTools() {
  installEngineAndHaproxy();
  // The files run side by side, and must not all install the program.
  if (runNode('test/support/docker/traefik-image.ts') !== 0)
    throw new Error('Cannot install Traefik');
}
