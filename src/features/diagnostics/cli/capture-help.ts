import type { Explanation } from '../../../cli/common/command.ts';

const HELP = `
With a network, the command captures whole frames on this node from now on. With
--since or --failed, it fetches the packet headers that the nodes record all the
time. No form needs a manager.

A refused packet has the comment "refused by rule NAME", and another dropped one
has "dropped: REASON". The file of --output has mode 0600, and appears only when
it is complete.

Examples:
  weft capture backend | wireshark -k -i -     whole frames of this host, live
  weft capture --since 60s -w cluster.pcapng   recorded headers of all nodes
  weft capture --failed web.1 -w web1.pcapng   the last minute of a failed task
  tshark -r cluster.pcapng -Y 'frame.comment matches "refused|dropped"'
`;

const LIVE = `
A live capture has one interface for each task and each peer, and one for weft0.
It shows each frame at ingress and at egress, so before and after NAT. Frames
are unsegmented, and have no VXLAN header.

The capture takes the network's flows off this node's fast path, which lowers
the throughput. A slow reader loses frames, but delays no traffic. A node runs
at most four captures or traces at a time.
`;

const RECORDER = `
Every agent records headers all the time, on the fast path and in userspace. It
keeps up to 96 bytes of a packet, and never payload. Every node may read these
headers through TLS, also those of encrypted networks.

A node records a packet as it enters, before NAT, with a comment such as
"web.1 > VIP of db > db.2". A packet between nodes thus appears twice, and looks
like a retransmission unless you select one node with --node. The interface
names the origin: host1/backend/tasks, host1/backend/peers or
host1/backend/host. The resets and ARP replies that weft itself sends have the
comment "answer of weft". Datagrams of unknown VTEPs or networks are not
recorded.

The command succeeds even if nodes are missing. Its output and the file's
comments name these nodes, the gaps and the clock offsets. Times are corrected
to the clock of the node that you asked, so the packets of different nodes can
be out of order by the stated error.
`;

const LIMITS = `
The recorder keeps every packet of a flow with up to about 60 packets per
second, bursts of up to 128 packets, and every SYN, FIN and RST. It samples
heavier flows and floods of drops. Above about 250 new connections per second
and packet thread, it records only a part of each second, and all drops.

The agent's setting "recorder" takes a size from 1MiB to 64MiB, or "off". The
default of 4MiB holds one minute at 250 packets and 20 new connections per
second. Quiet nodes keep more, and --since accepts up to 10m.

Records survive a restart of the agent, but not a new size, and not every
upgrade. After a restart, the tasks that have ended appear by their address.
`;

const FAILED_TASKS = `
When a task fails, its node saves up to 4000 packets of the task's last minute
on disk, and keeps them for an hour. Beyond 32 tasks on a node, the service with
the most failures loses its oldest.

--list-failed lists these tasks, and omits those without recorded packets. For
--failed, a name such as web.1 selects the latest failure.
`;

export const CAPTURE_EXPLANATION: Explanation = {
  help: HELP,
  manual: {
    'Live captures': LIVE,
    'The recorder': RECORDER,
    'Limits of the recorder': LIMITS,
    'Failed tasks': FAILED_TASKS,
  },
};
