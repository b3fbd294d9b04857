import type { AgentOptions } from './agent-options.ts';
import { PacketThread } from './dataplane/packet-thread.ts';
import { packetThreadsFor } from './dataplane/packet-thread-count.ts';
import { usableCores } from './io/host-facts.ts';
import { collectWhenIdle, limitFreeMemory } from './io/idle-gc.ts';
import { systemLog } from './io/system.ts';

/**
 * Runs an agent until SIGTERM or SIGINT.
 *
 * @throws {Error} if the agent cannot start, or an essential component fails
 */
export async function runAgent(options: AgentOptions): Promise<void> {
  limitFreeMemory();
  // The packet forwarding threads load their code while the main thread loads the rest of the
  // agent. Packets of running tasks wait until all threads have loaded.
  const packetThreads = options.packetThreads ?? packetThreadsFor(usableCores());
  const threads = Array.from({ length: packetThreads }, () => new PacketThread());
  const { HostAgent } = await import('./host-agent.ts');
  const log = systemLog(options.logLevel);
  const stopped = Promise.withResolvers<void>();
  const agent = new HostAgent({ ...options, packetThreads }, log, (error) => stopped.reject(error));
  for (const signal of ['SIGTERM', 'SIGINT'] as const) {
    process.once(signal, () => {
      log.info({ signal }, 'stopping; tasks keep running');
      stopped.resolve();
    });
  }
  try {
    await agent.start(threads).catch((error: unknown) => {
      throw toStartError(error);
    });
    collectWhenIdle();
    await stopped.promise.finally(() => agent.stop());
  } finally {
    await Promise.all(threads.map((thread) => thread.close())); // Close any packet forwarding threads that were never used, as on a host outside a cluster.
  }
}

/** Prefixes "Cannot start the agent" to a file system error. Returns other errors unchanged. */
function toStartError(error: unknown): unknown {
  const hasPath = error instanceof Error && 'syscall' in error && 'path' in error;
  return hasPath ? new Error(`Cannot start the agent: ${error.message}`, { cause: error }) : error;
}
