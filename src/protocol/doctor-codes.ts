/** Code of a finding of `weft doctor`. scripts/reference/doctor.ts must explain each. */
export type DoctorCode = PortCode | PathCode | AgentCode | IdentityCode | HostCode | FeatureCode;

type PortCode = 'firewall' | 'port-in-use' | 'port-refused' | 'port-blocked' | 'dns-unanswered';

type PathCode =
  | 'mtu'
  | 'ipv6-mtu'
  | 'packet-loss'
  | 'no-route'
  | 'rp-filter'
  | 'query-failed'
  | 'gossip-split'
  | 'fast-path-lost'
  | 'tunnel-offload'
  | 'private-address'
  | 'no-direct-path';

type AgentCode =
  | 'agent-stopped'
  | 'agent-frozen'
  | 'agent-slow'
  | 'ports-blocked'
  | 'node-unreachable'
  | 'node-isolated'
  | 'version-skew'
  | 'status'
  | 'no-session'
  | 'no-quorum'
  | 'manager-locked'
  | 'no-cluster'
  | 'clock'
  | 'certificate-expired'
  | 'certificate-overdue';

type IdentityCode =
  | 'duplicate-address'
  | 'address-missing'
  | 'stale-node'
  | 'duplicate-endpoint'
  | 'duplicate-name'
  | 'duplicate-machine-id';

type HostCode =
  | 'state-changed'
  | 'repair-failed'
  | 'forwarding-off'
  | 'port-conflict'
  | 'subnet-overlap'
  | 'dns-address'
  | 'prerequisite'
  | 'fast-path-unavailable'
  | 'priority-refused'
  | 'conntrack-full'
  | 'disk-full';

/** Code of a feature's check. */
type FeatureCode =
  | 'bridge-clients'
  | 'sick-engine'
  | 'sick-engine-disk'
  | 'sick-disk'
  | 'shutting-down'
  | 'kubernetes'
  | 'nomad'
  | 'label-refused'
  | 'http-no-proxy'
  | 'http-proxy-down'
  | 'http-proxy-silent'
  | 'http-port-closed'
  | 'http-no-certificate'
  | 'http-certificate-refused'
  | 'http-no-passwords';
