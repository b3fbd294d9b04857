/** Shell script that prints the interfaces, addresses, routes, rules and filters of a host. */
export const NETWORK_STATE: string = [
  'ip -brief link',
  'ip -4 -brief address',
  'ip -4 route show table all',
  // Link-local routes appear late. Anycast routes come with IP forwarding, which an engine may keep enabled.
  'ip -6 route show table all | grep -v -e fe80:: -e anycast',
  'ip -4 rule',
  'ip -6 rule',
  'tc qdisc',
  'tc filter show dev eth0 ingress',
  'nft list ruleset',
].join('; ');
