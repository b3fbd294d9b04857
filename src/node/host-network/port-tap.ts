import type { Log } from '../../core/capabilities.ts';
import type { DataPlane } from '../../dataplane/data-plane.ts';
import type { OpenedTap, TapOpener } from '../../io/linux/tap-opener.ts';

export interface PortTapDeps {
  readonly dataPlane: DataPlane;
  readonly opener: TapOpener;
  readonly log: Log;
}

/**
 * Opens a TAP with one queue per packet thread, for `addPort`. An existing single-queue TAP stays
 * so until its task exits. For `keptAs`, see {@link TapOpener.open}.
 *
 * @throws {Error} if the namespace or the device cannot be opened
 */
export async function openPortTap(
  { dataPlane, opener, log }: PortTapDeps,
  netnsPath: string | undefined,
  device: string,
  keptAs?: string,
): Promise<OpenedTap> {
  const { threads } = dataPlane;
  const opened = await opener.open(netnsPath, device, threads, keptAs);
  if (opened.fds.length < threads) {
    log.info({ netnsPath, device, threads }, 'interface has one queue: one packet thread reads it');
  }
  return opened;
}

/** Maximum GSO frame of a task. With its segments' headers, it fits one 64 KiB datagram. */
export const GSO_BYTES_MAX = 60_000;
