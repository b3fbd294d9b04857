// The times of docs/reference/guarantees.md. A change here needs a change there.

/** Time within which a working path answers. */
export const ANSWER_MS = 3_000;
/** Time within which weft reacts: it avoids a task, uses it again, or repairs a host. */
export const REACTION_MS = 5_000;
/** Times for which a node keeps its tasks. */
export const ANNOUNCED_RESTART_MS = 60_000;
export const SILENT_AGENT_MS = 30_000;
export const SILENT_HOST_MS = 5_000;
/** Times of a connection's SYNs. Before Linux 6.5, there are fewer, and the last three are earlier. */
export const SYNS = [
  ...[0, 1, 2, 3, 4, 5, 7, 11].map((s) => ({ fromMs: s * 1_000, toMs: s * 1_000 + 500 })),
  { fromMs: 15_000, toMs: 20_000 },
  { fromMs: 31_000, toMs: 37_000 },
  { fromMs: 63_000, toMs: 70_000 },
] as const;
/** Longest absence of an agent after which it still forwards its queued SYNs. */
export const SYN_QUEUE_MS = 10_000;
/** Time for which Linux keeps the handshakes of a crowded listen backlog. */
export const HANDSHAKE_MS = 7_000;
/** Time that the open connections of a stopping task get: half of the stop grace period. */
export const DRAIN_MS = 5_000;
/** Time that the requests in a stopping HTTP proxy get. */
export const PROXY_DRAIN_MS = 15_000;
/** Maximum time for which a stopping task first serves the clients of its own address. */
export const PROXY_DELAY_MS = 40_000;
/** The `--proxy-delay` of a plan's services. */
export const PLANNED_PROXY_DELAY_MS = 1_000;
/** Time for which a client may use a DNS answer with the address of a stopping task. */
const ANSWER_LIFE_MS = 5_200;
/** Longest time from the start of a planned task's drain to its stop signal. */
export const PLANNED_STOP_MS = ANSWER_LIFE_MS + 2 * PLANNED_PROXY_DELAY_MS + DRAIN_MS;
