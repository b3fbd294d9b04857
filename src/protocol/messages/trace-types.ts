export const TRACE_PROTOCOLS = ['tcp', 'udp', 'ping'] as const;
export type TraceProtocol = (typeof TRACE_PROTOCOLS)[number];

/** Maximum time for which a trace waits for the reply. */
export const REPLY_TIMEOUT_MS_MAX = 30_000;
export const REPLY_TIMEOUT_MS_DEFAULT = 2_000;
