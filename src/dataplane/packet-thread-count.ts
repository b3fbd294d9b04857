/**
 * Returns the default number of packet threads for a host.
 *
 * The threads use at most half of the cores, because tasks and the kernel's network stack need the
 * rest. The count never exceeds the number of UDP source ports that a sender uses. The count is a
 * power of two, so those ports spread evenly over the threads.
 *
 * @param cores - Number of cores that this process may use.
 */
export function packetThreadsFor(cores: number): number {
  if (cores < 4) return 1;
  return cores < 8 ? 2 : 4;
}
