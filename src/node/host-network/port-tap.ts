import type { Log } from '../../core/capabilities.ts';
import type { DataPlane } from '../../dataplane/data-plane.ts';
import type { OpenedTap, TapOpener } from '../../io/linux/tap-opener.ts';

export interface PortTapDeps {
  readonly dataPlane: DataPlane;
  readonly opener: TapOpener;
  readonly log: Log;
}

/**
 * Opens the TAP of a switch port, with one queue per packet thread. An existing single-queue TAP
 * keeps its single queue until its task exits.
 *
 * @param keptAs - See {@link TapOpener.open}.
 * @returns the opened TAP, whose descriptors the caller passes to `addPort`
 * @throws {Error} if the namespace or the device cannot be opened
 */
export async function openPortTap(
  { dataPlane, opener, log }: PortTapDeps,
  netnsPath: string,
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

/**
 * Maximum size of a GSO frame from a task's interface, in bytes. The frame and its segments'
 * headers still fit in one 64 KiB datagram.
 */
export const GSO_BYTES_MAX = 60_000;
