import { readdirSync } from 'node:fs';
import type { LabAgent } from './cluster.ts';
import type { Lab, LabHost } from './lab.ts';
import { unmountBelow } from './leftovers.ts';

/** Returns the network namespaces of a host's process tasks. */
export function taskNamespaces({ netns }: LabHost): string[] {
  return readdirSync('/run/netns').filter((name) => name.startsWith(`${netns}-`));
}

/** Kills a host's remaining processes, and discards all state of its kernel, as a reboot does. */
export function resetHost(
  lab: Lab,
  { host, runDirectory }: Pick<LabAgent, 'host' | 'runDirectory'>,
): void {
  const { netns, address, address6, localAddress = address, gateway } = host;
  const namespaces = taskNamespaces(host);
  for (const pid of [netns, ...namespaces].flatMap((name) => lab.pids(name))) {
    try {
      process.kill(pid, 'SIGKILL');
    } catch {
      // The process has already exited.
    }
  }
  unmountBelow(runDirectory);
  // The interface waits in another namespace, and so keeps its MAC and its port of the switch.
  const shelf = `${lab.prefix}shelf`;
  lab.ip([`netns add ${shelf}`]);
  lab.ip([`link set eth0 netns ${shelf}`], netns);
  lab.ip([...[netns, ...namespaces].map((name) => `netns del ${name}`), `netns add ${netns}`]);
  lab.ip([`link set eth0 netns ${netns}`], shelf);
  lab.ip([`netns del ${shelf}`]);
  const more = gateway
    ? `route add default via ${gateway}`
    : `addr add ${address6}/64 dev eth0 nodad`;
  lab.ip(
    ['link set lo up', 'link set eth0 up', `addr add ${localAddress}/24 dev eth0`, more],
    netns,
  );
}
