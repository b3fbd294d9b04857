import type { DoctorCode } from '../../src/protocol/doctor-codes.ts';
import { code, table } from './markdown.ts';

type Subject =
  | 'ports'
  | 'paths'
  | 'sites'
  | 'agents'
  | 'control plane'
  | 'identity'
  | 'host'
  | 'tasks'
  | 'orchestrators'
  | 'HTTP routes';

const FINDINGS: Readonly<Record<DoctorCode, readonly [Subject, meaning: string]>> = {
  firewall: ['ports', "A rule of nftables or iptables on a host drops weft's packets."],
  'port-in-use': [
    'ports',
    'Before a join: another program, such as Docker Swarm, holds a port that weft needs.',
  ],
  'port-refused': ['ports', "Before a join: the manager's host refuses connections to a port."],
  'port-blocked': ['ports', 'Packets to a port are dropped, and no rule on the hosts explains it.'],
  'dns-unanswered': [
    'ports',
    'The DNS queries of tasks get no answer, and no rule on the host explains it.',
  ],
  mtu: ['paths', 'A path loses large packets without an ICMP error.'],
  'ipv6-mtu': ['paths', "The overlay's MTU is too small for IPv6."],
  'packet-loss': ['paths', 'A path loses 2% of its packets or more.'],
  'no-route': ['paths', 'A host has no route to a peer, or before a join to the manager.'],
  'rp-filter': [
    'paths',
    'Strict reverse path filtering drops the packets of a peer, or of the clients of published ports.',
  ],
  'query-failed': ['paths', 'Queries to an agent fail, although its ports are open.'],
  'gossip-split': [
    'paths',
    'Gossip has not established the data path between two nodes, although the ports are open.',
  ],
  'fast-path-lost': [
    'paths',
    "The fast path's packets are lost on all or some equal paths, so traffic takes the slower userspace path.",
  ],
  'tunnel-offload': [
    'paths',
    "The fast path's TCP packets are lost if they need a network card's offload for tunnels.",
  ],
  'private-address': [
    'sites',
    'A node advertises a private address that other sites cannot reach.',
  ],
  'no-direct-path': ['sites', 'Two nodes of a site have neither a direct path nor hairpin NAT.'],
  'agent-stopped': [
    'agents',
    "No agent runs on a host, or a firewall rejects all of weft's ports.",
  ],
  'agent-frozen': ['agents', 'An agent accepts connections, but answers nothing.'],
  'agent-slow': [
    'agents',
    'Queries time out although the port is open, so an agent is overloaded.',
  ],
  'ports-blocked': ['agents', "A host is up, but answers on none of weft's ports."],
  'node-unreachable': [
    'agents',
    'Nothing answers at the address of a node, so its host is down or cut off.',
  ],
  'node-isolated': ['agents', 'The node that runs the doctor reaches none of the others.'],
  'version-skew': ['agents', 'The nodes run different versions of weft.'],
  status: [
    'agents',
    'A manager warns of cloned hosts, of volumes, or of a value of `on=` that no node has, as in `weft status`.',
  ],
  'no-session': ['control plane', 'An agent has no session with the leader.'],
  'no-quorum': ['control plane', 'A manager has no quorum, or cannot reach the cluster store.'],
  'manager-locked': ['control plane', 'A manager waits for `weft unlock`.'],
  'no-cluster': [
    'control plane',
    'A host cannot resume its membership, for example because its files are missing or damaged.',
  ],
  clock: ['control plane', "A clock differs by more than 5 s from the majority's."],
  'certificate-expired': [
    'control plane',
    "A node's certificate has expired or is not yet valid, so the node must join again.",
  ],
  'certificate-overdue': ['control plane', "The renewal of a node's certificate is overdue."],
  'duplicate-address': ['identity', "Another host on the link uses a node's address."],
  'address-missing': ['identity', 'No interface of a node has its advertised or local address.'],
  'stale-node': [
    'identity',
    'A node is still in the cluster, although another node now has its address.',
  ],
  'duplicate-endpoint': ['identity', 'Two tasks have the same overlay address.'],
  'duplicate-name': ['identity', 'Several nodes have the same host name.'],
  'duplicate-machine-id': [
    'identity',
    'Several hosts have the same `/etc/machine-id`, as clones do.',
  ],
  'state-changed': [
    'host',
    "Another program has changed weft's nftables rules or network settings.",
  ],
  'repair-failed': ['host', "The agent cannot restore a part of the host's network configuration."],
  'forwarding-off': [
    'host',
    'Forwarding is off for an interface, so its clients cannot reach published ports.',
  ],
  'port-conflict': ['host', 'Another program holds a published port.'],
  'subnet-overlap': [
    'host',
    "A network's subnet overlaps an address, a route or a rule of the host.",
  ],
  'dns-address': ['host', 'The agent cannot serve DNS on one of its addresses.'],
  prerequisite: [
    'host',
    'The host lacks something that weft needs, such as a program or a kernel module.',
  ],
  'fast-path-unavailable': ['host', 'The fast path is unavailable, which lowers the throughput.'],
  'priority-refused': [
    'host',
    "The kernel refuses real-time priority to the agent, or refuses to lock the agent's code in memory.",
  ],
  'bridge-clients': [
    'host',
    "In a user namespace, containers on Docker's bridges cannot reach the host's published ports.",
  ],
  'conntrack-full': ['host', "The kernel's conntrack table is at least 95% full."],
  'disk-full': ['host', "The file system of one of the agent's directories is full or read-only."],
  'sick-engine': [
    'tasks',
    'The Docker Engine has exited or does not answer, so the node gets no new containers.',
  ],
  'sick-engine-disk': [
    'tasks',
    "The engine's disk is full or read-only, so the node gets no new containers.",
  ],
  'sick-disk': [
    'tasks',
    'Writes to the state directory fail or hang, so the node gets no new tasks.',
  ],
  'shutting-down': ['tasks', 'The node is drained for a reboot, until its agent starts again.'],
  kubernetes: ['orchestrators', 'The agent cannot watch the pods, or a pod lacks its interface.'],
  nomad: ['orchestrators', 'The agent cannot follow Nomad.'],
  'label-refused': [
    'orchestrators',
    "The manager rejects a pod's label, for example because its port is taken.",
  ],
  'http-no-proxy': ['HTTP routes', 'Services have routes, but the proxy is not enabled.'],
  'http-proxy-down': ['HTTP routes', 'No task of the proxy runs.'],
  'http-proxy-silent': [
    'HTTP routes',
    'A proxy does not answer on its socket, and gets no new routes or certificates.',
  ],
  'http-port-closed': ['HTTP routes', "No task of a service listens on a route's port."],
  'http-no-certificate': [
    'HTTP routes',
    'A host name has no certificate yet, or a wildcard needs DNS-01.',
  ],
  'http-certificate-refused': ['HTTP routes', 'HAProxy has refused a certificate.'],
  'http-no-passwords': ['HTTP routes', "The secret with a route's passwords is gone."],
};

/** Lists the codes of the doctor's findings, by subject. */
export function generate(): string {
  const rows = Object.entries(FINDINGS).map(([name, cells]) => [code(name), ...cells]);
  return table(['code', 'subject', 'meaning'], rows);
}
