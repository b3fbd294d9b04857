import type { Explanation } from '../../../cli/common/command.ts';

const HELP = `
Without an option of the second group, the command lists the current connections
of this node. With such an option, it queries the records of all nodes. weft
records each connection, UDP exchange and ping of its networks, and each
refusal. Neither form needs a manager.

A source, destination or endpoint is one of these:
  web, web.1     a service, a task or a container; a name may contain *
  10.0.1.0/24    a subnet or an address
  outside        an address outside the cluster
  host           the host of any node, or with host:NODE that of one node
  containers     any container without a service
  unknown        an overlay address that no endpoint has

Examples:
  weft flows --follow --refused
  weft flows --from web --to db,cache --since 10m
  weft flows --to db --end open        who is connected to db?
  weft flows --failed --format json
`;

const QUERIES = `
A flow must match all given filters, except that --accepted, --refused, --failed
and --trial are alternatives. A filter takes up to 64 values with commas between
them, of which one must match. In a query, --service means --to, and --task
means --with. A record keeps the names that its source and destination had when
the flow began.

A query shows the newest 100 records, or 5000 with --since. That is also the
maximum of --limit. With --follow, past records appear only if you add --since
or --limit, and a longer flow appears twice with the same ID: as open, and at
its end.

Records are merged by the clocks of their nodes. Standard error reports missing
nodes and discarded records. A slow reader never delays traffic. A narrow filter
keeps up best, because the filters run on each node.
`;

const RECORDS = `
The columns of a record mean:
  TIME             the start of an open flow, and otherwise its end, in your
                   local time zone
  DESTINATION      the backend; "via" in the JSON has the VIP or published port
  SENT, RECEIVED   the client's bytes, with Ethernet, IP and transport headers
  CONNECT          the time until the first reply
  REASON           the rule that decided, or a drop reason such as no-rule,
                   restricted-port or no-backend

The column END and the filter --end have these values:
  open           The flow has not ended. TCP appears after its handshake.
  closed         Both sides closed the connection.
  client-reset   The client reset the connection.
  server-reset   The server reset the connection.
  rejected       The server rejected the first packet.
  unanswered     A SYN or a ping got no answer within a second. A late answer
                 adds a record.
  idle           The flow timed out, as UDP and pings do.
  cut            A new rule ended the flow.
  client-gone    The client was removed, or its floating address moved.
  server-gone    The server was removed.
  replaced       A new connection took the same addresses and ports.
  evicted        The connection table was full.
`;

const RETENTION = `
The client's node keeps the records in memory. For a client outside the cluster,
the node at which the flow enters does so. Each node has room for the newest
4096 refused flows, 2048 that failed or that a rule on trial would refuse, and
14336 others. A restart of its agent discards all but the open flows. To keep
more, store the output of "weft flows --follow --format json".

Outbound traffic through docker_gwbridge has no records.
`;

const CONNECTIONS = `
Without a query option, the list has the flows that this node balances or has on
the fast path. The column WAY has these values:
  vip         A task of this node has connected to a service.
  published   A client has connected to a published port of this node.
  host        This host has connected to the address of a service or task.
  return      A client has reached a task of this node through another node.
  direct      Two endpoints exchange packets on the fast path, without NAT.

The columns TO BACKEND and TO CLIENT count only the traffic of the current fast
path entries. A direct flow is listed only while it is on the fast path, and
shows no age.
`;

export const FLOWS_EXPLANATION: Explanation = {
  help: HELP,
  manual: {
    Queries: QUERIES,
    Records: RECORDS,
    Retention: RETENTION,
    'Connections of a node': CONNECTIONS,
  },
};
