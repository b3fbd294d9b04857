import { readlinkSync } from 'node:fs';

/** Root directory of the host, for a container that shares the host's PID namespace. */
export const HOST_ROOT = '/proc/1/root';

/**
 * Shell script that moves itself to the root of each of the host's cgroup hierarchies, then
 * executes its arguments. cgroup v2 has one hierarchy, and v1 has one per subdirectory.
 *
 * If the host is itself a container, its v2 root refuses processes. The script then uses a child.
 */
const LEAVE_SCRIPT = `enter() { { echo 0 >"$1/cgroup.procs"; } 2>/dev/null; }
top=${HOST_ROOT}/sys/fs/cgroup
if [ -e "$top/cgroup.procs" ]; then roots=$top; else roots="$top/*"; fi
for root in $roots; do
  [ -e "$root/cgroup.procs" ] || continue
  enter "$root" || { mkdir -p "$root/weft-detached" && echo 0 >"$root/weft-detached/cgroup.procs"; } || exit 125
done
exec "$@"
`;

/** Checks whether this process runs in weft's container image, which sets `WEFT_IN_CONTAINER`. */
export function isInContainer(): boolean {
  // biome-ignore lint/style/noProcessEnv: The variable describes the file system, and is no setting.
  return process.env.WEFT_IN_CONTAINER === '1';
}

/** Checks whether this process runs in a container in which PID 1 is the host's init process. */
export function seesContainerHost(): boolean {
  try {
    return isInContainer() && readlinkSync('/proc/1/ns/mnt') !== readlinkSync('/proc/self/ns/mnt');
  } catch {
    return false; // The container is not privileged.
  }
}

/**
 * Wraps a command so that its process survives the agent's container. A runtime kills every process
 * in the container's cgroups when the container stops. Returns `argv` unchanged on a plain host.
 */
export function outlivingContainer(argv: readonly string[]): readonly string[] {
  return seesContainerHost() ? ['/bin/sh', '-c', LEAVE_SCRIPT, 'weft-detach', ...argv] : argv;
}
