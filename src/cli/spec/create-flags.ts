import { SERVICE_MODES } from '../../protocol/docker/service-spec.ts';
import { RUNTIME_OPTION, RUNTIMES } from '../../protocol/options/runtimes.ts';
import { choice, flag, helpOf, type Parsed, repeatable } from '../common/flags.ts';
import { constraint, integer, label, nonEmpty, spread } from '../common/values.ts';
import { WAIT_FLAGS } from '../common/wait-flags.ts';
import { ADDRESS_FLAG } from './address-flags.ts';
import { CONTAINER_FLAGS } from './container-flags.ts';
import { CONTAINER_LIST_FLAGS, type ContainerListFlags } from './container-lists.ts';
import { environmentVariable } from './environment-flags.ts';
import { fileFlag } from './file-flags.ts';
import { HEALTH_FLAGS } from './health-flags.ts';
import { HOST_FLAGS } from './host-flags.ts';
import { HTTP_FLAG } from './http-flags.ts';
import { IMAGE_FLAGS } from './image-resolver.ts';
import { networkFlag } from './network-flags.ts';
import { policyFlags, replicasOrRange } from './policy-flags.ts';
import { publishedPorts } from './publish-flags.ts';
import { RESOURCE_FLAGS } from './resource-flags.ts';
import { RESTART_FLAGS, ROLLOUT_FLAGS, type RolloutFlags } from './rollout-flags.ts';
import { RULE_FLAGS } from './rule-flags.ts';

export const CREATE_FLAGS = [
  flag('--name <name>', 'Service name (default: a random name)'),
  flag(
    '--replicas <n>',
    'Number of tasks, or a range for autoscaling, such as 0..10 (default: 1)',
    replicasOrRange,
  ),
  choice(
    '--mode <mode>',
    'Service mode; the global modes run one task on every node, and the tasks of a job run until they complete',
    SERVICE_MODES,
  ).default('replicated'),
  flag(
    '--max-concurrent <n>',
    'Number of job tasks to run concurrently (default: equal to --replicas)',
    integer(1),
  ),
  repeatable(
    '--network <network>',
    'Attach the service to a network, such as backend or name=backend,alias=db',
    networkFlag,
  ),
  repeatable(
    '-p, --publish <port>',
    'Publish a port, such as 8080:80, 53:53/udp, 127.0.0.1:5432:5432, 8080:80,from=10.0.0.0/8,on=eth1 or published=8080,target=80,protocol=udp,mode=host',
    publishedPorts,
  ),
  choice(
    '--endpoint-mode <mode>',
    'Resolve the service name to a virtual IP, or to the tasks if the mode is "dnsrr" (default: vip)',
    ['vip', 'dnsrr'],
  ),
  repeatable('-l, --label <name=value>', 'Set a label on the service', label),
  repeatable(
    '--constraint <expression>',
    'Run tasks only on matching nodes, such as node.role==worker or node.labels.zone!=a',
    constraint,
  ),
  repeatable(
    '--placement-pref <preference>',
    'Spread the tasks evenly over the values of a label, such as spread=node.labels.zone',
    spread,
  ),
  flag(
    '--replicas-max-per-node <n>',
    'Maximum number of tasks per node (default: unlimited)',
    integer(0),
  ),
  ...IMAGE_FLAGS,
  ...WAIT_FLAGS,
  choice(RUNTIME_OPTION.flag, helpOf(RUNTIME_OPTION), RUNTIMES),
  repeatable(
    '-e, --env <name=value>',
    'Set an environment variable; a name alone takes the value from your environment',
    environmentVariable,
  ),
  repeatable(
    '--env-file <file>',
    'Read environment variables from a file with lines NAME=VALUE',
    nonEmpty,
  ),
  repeatable(
    '--secret <secret>',
    'Give the tasks a secret as the file /run/secrets/NAME: NAME, or source=NAME with optional target=FILE, uid=0, gid=0 and mode=0444',
    fileFlag,
  ),
  repeatable(
    '--config <config>',
    'Give the tasks a config as the file /NAME, in the syntax of --secret',
    fileFlag,
  ),
  ...CONTAINER_FLAGS,
  ...CONTAINER_LIST_FLAGS,
  ...RESTART_FLAGS,
  ...RESOURCE_FLAGS,
  ...HEALTH_FLAGS,
  ...ROLLOUT_FLAGS,
  ...HOST_FLAGS,
  ...RULE_FLAGS,
  ...policyFlags('create'),
  ADDRESS_FLAG,
  HTTP_FLAG,
];
export type CreateFlags = Parsed<typeof CREATE_FLAGS> & ContainerListFlags & RolloutFlags;
