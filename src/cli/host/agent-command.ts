import type { AgentOptions } from '../../agent-options.ts';
import { DEFAULT_MARK_MASK, formatMark } from '../../core/net/mark-bits.ts';
import { CONFIG_PATH_DEFAULT, RUN_DIRECTORY_DEFAULT } from '../common/agent-paths.ts';
import { type Cli, WeftCommand } from '../common/command.ts';
import { SuggestingOption } from '../common/flag-words.ts';
import { commaList, flag, repeatable } from '../common/flags.ts';
import type { Terminal } from '../common/terminal.ts';
import { etcdEndpoint, managerAddress, nonEmpty, pair, subnet } from '../common/values.ts';

export type RunAgent = (options: AgentOptions) => Promise<void>;

/** Defines `weft agent`. The validation loads only when it runs, which keeps `--help` fast. */
export function agentCommand(runAgent: RunAgent): (command: WeftCommand, cli: Cli) => void {
  return (command, { terminal }) => {
    addAgentFlags(command, terminal.hostname);
    command.action(async ({ check }: { readonly check?: boolean }) => {
      const { applySettings, formatSettings } = await import('./agent-settings.ts');
      const settings = await applySettings(command, terminal);
      if (check === true) terminal.write(formatSettings(command, settings));
      else await runAgent(settings.options);
    });
  };
}

/** Returns the options of `weft agent` with these flags. Throws if they or the file are wrong. */
export async function configuredAgentOptions(
  terminal: Terminal,
  flags: readonly string[] = [],
): Promise<AgentOptions> {
  const command = new WeftCommand('weft agent');
  addAgentFlags(command, terminal.hostname);
  command.parse([...flags], { from: 'user' });
  const { applySettings } = await import('./agent-settings.ts');
  return (await applySettings(command, terminal)).options;
}

const HOST_FLAGS = [
  flag(
    '--config <path>',
    `YAML file with settings that are named like these flags; "none" reads no file (default: $WEFT_CONFIG, or ${CONFIG_PATH_DEFAULT})`,
    nonEmpty,
  ),
  flag('--check', 'Validate and print the effective settings without starting the agent'),
  flag('--state-dir <path>', 'Directory for persistent state').default('/var/lib/weft'),
  flag('--run-dir <path>', 'Directory for runtime state').default(RUN_DIRECTORY_DEFAULT),
  flag('--socket <path>', 'Unix socket of the API (default: weft.sock in --run-dir)'),
  flag(
    '--engine-socket <path>',
    'Socket of the Docker Engine; "auto" uses /var/run/docker.sock, and "none" disables Docker support',
  ).default('auto'),
  flag(
    '--docker-plugin-socket <path>',
    'Socket of the network plugin for Docker; "none" disables the plugin',
  ).default('/run/docker/plugins/weft.sock'),
  flag(
    '--allow-image-labels',
    'Let the weft.* labels of an image make its containers join a service',
  ),
  flag(
    '--kubernetes-node <name>',
    'Name of the Kubernetes node whose pods the agent watches, with the service account of its own pod',
  ),
  flag('--standby', 'Wait until the running agent of this host exits, then take over'),
  flag('--ready-file <path>', 'File that exists while the agent is ready or stands by'),
  flag(
    '--rollout-pod <namespace/name>',
    "The agent's own pod in a DaemonSet; implies --standby, which then counts as ready only while the updated pods of other nodes work",
  ),
  flag(
    '--rollout-hold <seconds>',
    'With --rollout-pod: time for which the updated pods of other nodes must work',
  ).default('10'),
];

const NETWORK_FLAGS = [
  flag(
    '--advertise-addr <ip|interface>',
    'Address advertised to other nodes; one that the host lacks needs --listen-addr (default: source address of the default route)',
  ),
  flag(
    '--listen-addr <host:port>',
    'Address or interface on which a manager listens for nodes; behind NAT, the local address of any node. The port is optional',
  ).default('0.0.0.0:2377'),
  flag('--gossip-port <port>', 'UDP and TCP port for gossip').default('7946'),
  flag(
    '--data-path-port <port>',
    'UDP port for VXLAN traffic, if this node initializes the cluster',
  ).default('4789'),
  flag(
    '--packet-threads <number>',
    'Number of threads that forward packets in userspace, from 1 to 8 (default: 1 below four CPU cores, 2 below eight, and otherwise 4)',
  ),
  flag(
    '--priority <auto|off>',
    'Real-time priority and locked code for the agent and managed etcd; "off" makes them ordinary programs',
  ).default('auto'),
  flag(
    '--forward-guard <auto|on|off>',
    'Keep this host from routing packets that belong to no container, pod or NAT rule; "auto" does so unless the host routed before, and "off" lets it be a router',
  ).default('auto'),
  flag(
    '--mark-mask <bits>',
    'Bits of packet and conntrack marks that weft may use: 3 to 8 adjacent ones',
  ).default(formatMark(DEFAULT_MARK_MASK)),
  flag(
    '--udp-segmentation <auto|off>',
    'UDP segmentation offload; "off" sends one datagram at a time',
  ).default('auto'),
  new SuggestingOption(
    '--fast-path <auto|off>',
    'Forward known flows in the kernel; "off" sends every packet through the agent',
    ['auto', 'off'],
  ).default('auto'),
  flag(
    '--fast-path-port <port>',
    "UDP port for VXLAN traffic of the fast path (default: the cluster's data path port plus one)",
  ),
  flag(
    '--max-connections <n>',
    'Number of connections that the connection table and the fast path hold, from 1024 to 4194304',
  ).default('262144'),
  flag(
    '--recorder <size|off>',
    'Memory for the recent packet headers that "weft capture --since" fetches, from 1MiB to 64MiB',
  ).default('4MiB'),
  flag(
    '--metrics-addr <host:port>',
    'Address of the Prometheus metrics endpoint; "none" disables it',
  ).default('127.0.0.1:9477'),
  flag('--dashboard-addr <host:port>', 'Address of the dashboard; "none" disables it').default(
    '127.0.0.1:9478',
  ),
  flag('--dns <on|off>', 'Enable or disable the embedded DNS server').default('on'),
  flag(
    '--dns-stub <ip[:port]>',
    'Address of the DNS server for programs on this host; "none" disables it',
  ).default('127.0.0.89'),
  repeatable(
    '--dns-upstream <ip[:port]>',
    "Upstream resolver for names outside the cluster (default: the host's resolvers)",
    String,
  ),
];

const LOG_FLAGS = [
  flag(
    '--log-level <level>',
    'Logging level: trace, debug, info, warn, error, fatal or silent',
  ).default('info'),
  flag('--log-level-numbers', 'Write the level of a log line as a number, such as 30 for info'),
];

const NODE_FLAGS = [
  repeatable('--label <name=value>', 'Set a label that engine.labels constraints can match', pair),
  repeatable(
    '--generic-resource <kind=value>',
    'Advertise a resource that tasks can reserve, such as gpu=2 or gpu=UUID1',
    pair,
  ),
  flag('--netns-prefix <prefix>', "Name prefix of the tasks' network namespaces").default('weft-'),
];

const JOIN_FLAGS = [
  flag(
    '--skip-port-test',
    'Join a cluster even if its manager cannot reach the ports of this host',
  ),
  commaList(
    '--promote <ip>',
    'Advertised address of a node that becomes a manager if both it and the leader have this setting; a state in a file moves to etcd first',
    nonEmpty,
  ),
  flag('--init', 'Initialize a cluster if this host has never been in one'),
  flag(
    '--init-node <name|ip>',
    'Hostname or advertised address of the one node that initializes the cluster; the other nodes join',
  ),
  commaList(
    '--init-addr-pool <cidr>',
    'Address pool of the cluster that --init or --init-node creates (default: as for "weft init")',
    subnet,
  ),
  flag(
    '--init-encryption <mode>',
    'Encryption of the cluster that --init or --init-node creates: all, between-sites or per-network (default: as for "weft init")',
  ),
  repeatable(
    '--init-etcd <url>',
    'External etcd for the cluster that --init or --init-node creates; a leader with its state in a file moves it there',
    etcdEndpoint,
  ),
  flag(
    '--init-etcd-prefix <text>',
    "Prefix of the cluster's keys in the etcd of --init-etcd (default: weft/)",
  ),
  flag(
    '--init-etcd-cacert <path>',
    "CA certificate that verifies the etcd of --init-etcd (default: the system's CAs)",
  ),
  flag('--init-etcd-cert <path>', 'Client certificate for the etcd of --init-etcd'),
  flag('--init-etcd-key <path>', 'Private key for --init-etcd-cert'),
  repeatable(
    '--join <host[:port]>',
    'Manager to join if this host has never been in a cluster (default: --init-node)',
    managerAddress,
  ),
  flag(
    '--join-token-file <path>',
    'File with the join token; the agent waits for the file, and initializes no cluster while the file has a token',
  ),
];

const NOMAD_FLAGS = [
  flag(
    '--nomad-addr <url>',
    "HTTP API of this host's Nomad agent; allocations then get connections only while their checks pass and Nomad does not stop them",
  ),
  flag('--nomad-token-file <path>', 'File with a Nomad ACL token that has the capability read-job'),
  flag('--nomad-ca-file <path>', "File with the CA of Nomad's certificate (default: public CAs)"),
  flag('--nomad-cert-file <path>', 'File with a client certificate for Nomad'),
  flag('--nomad-key-file <path>', 'File with the private key for --nomad-cert-file'),
];

/** Defines the flags of `weft agent`. Each flag after `--check` is also a setting of the file. */
export function addAgentFlags(command: WeftCommand, hostname: string): void {
  const name = flag('--hostname <name>', 'Hostname of this node in the cluster').default(
    hostname,
    "the host's name",
  );
  command.addFlags(HOST_FLAGS, NETWORK_FLAGS, LOG_FLAGS, name, NODE_FLAGS, JOIN_FLAGS, NOMAD_FLAGS);
}
