// Sample values for the service keys of the Compose specification.
import type { StackPlan } from '../../../../src/features/stacks/compose/stack-plan.ts';
import { planOf } from './files.ts';

/** Sample YAML value for each service key of the schema. */
export const SAMPLES: Readonly<Record<string, string>> = {
  annotations: '{a: 1}',
  attach: 'true',
  blkio_config: '{weight: 300}',
  build: '.',
  cap_add: '[KILL]',
  cap_drop: '[KILL]',
  cgroup: 'host',
  cgroup_parent: 'x',
  command: '[x]',
  configs: '[c]',
  container_name: 'name',
  cpu_count: '1',
  cpu_percent: '1',
  cpu_period: '1',
  cpu_quota: '1',
  cpu_rt_period: '1',
  cpu_rt_runtime: '1',
  cpu_shares: '1',
  cpus: '1',
  cpuset: '"0"',
  credential_spec: '{file: x}',
  depends_on: '[other]',
  deploy: '{replicas: 2}',
  develop: '{watch: []}',
  device_cgroup_rules: '[x]',
  devices: '[/dev/x]',
  dns: '[1.1.1.1]',
  dns_opt: '[x]',
  dns_search: '[x]',
  domainname: 'x',
  entrypoint: '[x]',
  env_file: 'x.env',
  environment: '{A: 1}',
  expose: '[80]',
  extends: 'other',
  external_links: '[x]',
  extra_hosts: '{a: 1.1.1.1}',
  gpus: 'all',
  group_add: '[x]',
  healthcheck: '{test: x}',
  hostname: 'x',
  image: 'other',
  init: 'true',
  ipc: 'host',
  isolation: 'default',
  label_file: 'x.env',
  labels: '{a: 1}',
  links: '[other]',
  logging: '{driver: x}',
  mac_address: 'x',
  mem_limit: '1g',
  mem_reservation: '1g',
  mem_swappiness: '1',
  memswap_limit: '1',
  models: '[m]',
  network_mode: 'host',
  networks: '[n]',
  oom_kill_disable: 'true',
  oom_score_adj: '1',
  pid: 'host',
  pids_limit: '1',
  platform: 'linux',
  ports: '[80]',
  post_start: '[{command: x}]',
  pre_start: '[{command: x}]',
  pre_stop: '[{command: x}]',
  privileged: 'true',
  profiles: '[p]',
  provider: '{type: x}',
  pull_policy: 'always',
  pull_refresh_after: '1h',
  read_only: 'true',
  restart: 'always',
  runtime: 'runc',
  scale: '3',
  secrets: '[s]',
  security_opt: '[x]',
  shm_size: '1g',
  stdin_open: 'true',
  stop_grace_period: '1s',
  stop_signal: 'SIGINT',
  storage_opt: '{a: 1}',
  sysctls: '{a: 1}',
  tmpfs: '/x',
  tty: 'true',
  ulimits: '{nofile: 1}',
  use_api_socket: 'true',
  user: 'x',
  userns_mode: 'host',
  uts: 'host',
  volumes: '[/x]',
  volumes_from: '[other]',
  working_dir: '/x',
};
/** Sample YAML value for each key of `deploy`. */
export const DEPLOY_SAMPLES: Readonly<Record<string, string>> = {
  mode: 'global',
  endpoint_mode: 'dnsrr',
  replicas: '2',
  labels: '{a: 1}',
  update_config: '{parallelism: 2}',
  rollback_config: '{parallelism: 2}',
  resources: '{limits: {pids: 1}}',
  restart_policy: '{condition: none}',
  placement: '{max_replicas_per_node: 1}',
};

/**
 * Plans a stack with a service `web`.
 *
 * @param fields - Extra keys of the service, formatted by {@link fieldOf}.
 */
export function webWith(fields: string): Promise<StackPlan> {
  return planOf(
    `services:\n  web: {image: a${fields}}\n  other: {image: b, labels: {o: 1}}\n` +
      'networks: {n: }\nsecrets: {s: {environment: A}}\nconfigs: {c: {content: a}}\nmodels: {m: {model: x}}\n',
    { environment: { A: '1' }, profiles: ['q'] },
    { 'x.env': 'A=1' },
  );
}

/** Formats a key and value as a YAML fragment to append to `image: a`. */
export function fieldOf(key: string, value: string): string {
  // A second `image` key would be invalid YAML, so append the value as the image's tag.
  return key === 'image' ? `:${value}` : `, ${key}: ${value}`;
}
