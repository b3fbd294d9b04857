import type { Log } from '../../core/capabilities.ts';
import type { DataPlane } from '../../dataplane/data-plane.ts';
import type { OpenedTap, TapOpener } from '../../io/linux/tap-opener.ts';

/** What {@link openPortTap} works with. */
export interface PortTapDeps {
  readonly dataPlane: DataPlane;
  readonly opener: TapOpener;
  readonly log: Log;
}

/**
 * Opens the TAP of a port, with a queue for each packet thread. One that an agent with a single packet thread
 * has made keeps its single queue until its task ends.
 *
 * @param keptAs - See {@link TapOpener.open}.
 * @returns its descriptors are for `addPort`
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
 * Largest superframe that a task's interface hands over, in bytes: with the headers of its segments
 * it still fits one 64 KiB datagram.
 */
export const GSO_BYTES_MAX = 60_000;
