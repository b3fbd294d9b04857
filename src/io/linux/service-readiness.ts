import type { Log } from '../../core/capabilities.ts';
import { close, errno, errorName, sendto, socket } from './ffi.ts';
import { AF_UNIX, SOCK_CLOEXEC, SOCK_DGRAM } from './kernel-constants.ts';

/** Tells systemd that the agent is ready (sd_notify(3)). Does nothing outside a `Type=notify` unit. */
export function notifyReady(log: Log): void {
  // biome-ignore lint/style/noProcessEnv: The variable comes from systemd, and is no setting.
  const path = process.env.NOTIFY_SOCKET;
  if (!path) return;
  const encoder = new TextEncoder();
  // The first two bytes hold the family. A leading @ stands for the abstract namespace (unix(7)).
  const address = encoder.encode(`\0\0${path.replace(/^@/, '\0')}`);
  new DataView(address.buffer).setUint16(0, AF_UNIX, true);
  const message = encoder.encode('READY=1');
  const fd = socket(AF_UNIX, SOCK_DGRAM | SOCK_CLOEXEC, 0);
  if (fd < 0 || sendto(fd, message, message.length, 0, address, address.length) < 0) {
    log.warn({ error: errorName(errno()), path }, 'cannot report readiness to systemd');
  }
  if (fd >= 0) close(fd);
}
