/**
 * Features that older versions of weft lack, with their names in error messages. Each node reports
 * its features to the managers. A node with a feature applies it, and sends it as a leader.
 */
export const FEATURE_NAMES = {
  'address-interfaces': 'floating addresses on a named interface',
  balancing: 'load-balancing policies, canary updates and autoscaling',
  'encryption-modes': 'the encryption of all networks',
  exec: 'commands in tasks',
  'floating-addresses': 'floating addresses',
  'host-options': 'host options and the networks host and bridge',
  'http-options': 'options of HTTP routes and of their proxy',
  'http-routes': 'HTTP routes',
  'ingress-replacement': 'the replacement of the ingress network',
  'local-addresses': 'nodes behind NAT',
  multicast: 'multicast',
  'node-bans': 'the ban of removed nodes',
  'one-off-tasks': 'the tasks of weft service run',
  'proxy-delay': 'the delay of stopping tasks for proxies',
  'rule-confirmation': 'the confirmation of traffic rules',
  'swarm-migration': 'the migration from Docker Swarm',
  templates: 'template functions and drivers',
  'traffic-rules': 'traffic rules and restricted ports',
  'volume-binding': 'tasks that stay with their volumes',
} as const;

export type NodeFeature = keyof typeof FEATURE_NAMES;

export const NODE_FEATURES = Object.keys(FEATURE_NAMES) as readonly NodeFeature[];

/** Header with the features of a node that opens a session. Older agents omit it. */
export const FEATURES_HEADER = 'weft-features';
/** Header of a session request with a `Claimant` as a query string. Older agents omit it. */
export const CLAIMANT_HEADER = 'weft-host';
/** Header of a session request with a random ID, which its reports repeat. Older agents omit it. */
export const SESSION_HEADER = 'weft-session';
