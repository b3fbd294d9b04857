import type { Explanation } from '../../../cli/common/command.ts';

const HELP = `
The doctor runs on any node, takes a few seconds, and changes nothing. It needs
no manager. One cause gives one finding, with a command that repairs the fault
or shows more. Read that command before you run it. If it opens a port, it does
so for all sources, and a change by nft, iptables, ip or sysctl lasts only until
the next boot. With "--format json", each finding has a code, which
docs/reference/doctor.md explains.

Before a join, "weft doctor --manager 192.0.2.1" examines this host, its free
ports, and its TCP connections to that manager. UDP ports answer only members,
so run the doctor again after the join.

Exit codes:
  0   There is no finding.
  1   The doctor could not run.
  2   There is a fault.
  3   There are only warnings.
`;

const TESTS = `
The doctor probes every cluster port in both directions. Each node tests up to
32 peers, unless you add --all-pairs. A node that cannot be queried directly is
asked through another one.

The doctor searches for MTU black holes, for a loss of 2% or more, and for
clocks that differ by more than 5 s from the majority's. It sends a DNS query
from each of up to 64 networks, as a task would. It also follows weft's packets
through the rules of nftables and iptables, and names a rule only if the drop is
confirmed or certain.

Across sites, the doctor tests the address that the traffic uses. That is a
peer's local address on a direct path, and otherwise its advertised address. A
host's firewall rules see the host's own local address, and that of each peer in
its site. A finding names these addresses if the rules expect the advertised
ones. An encrypted path needs no fast path port, and an MTU of 1280 bytes or
more between sites is no finding.
`;

const BLIND_SPOTS = `
These cases appear as the finding "port-blocked", without their cause:
  - drops by security groups, marks, ipsets, concatenations, bridge tables, tc
    or XDP
  - possibly, drops by iptables rules if the agent runs from the container image
  - an agent that stops during the tests
  - two nodes of a site that share no link, and have never had a direct path

A loss below 5% can be missed; "weft status" measures the loss over a longer
time. Nodes that are down exchange no overlay packets, so run the doctor again
after a repair.

The search for duplicate addresses needs CAP_NET_RAW and Ethernet. Queries do
not pass an MTU black hole below 1280 bytes. A node with four running captures
omits the DNS queries.

In the metrics, the doctor's own tests count as drops with the reason
"no-route", and as gossip faults with the reason "stream_closed".
`;

export const DOCTOR_EXPLANATION: Explanation = {
  help: HELP,
  manual: { Tests: TESTS, 'Blind spots': BLIND_SPOTS },
};
