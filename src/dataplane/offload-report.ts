import { EIO, errorName } from '../io/linux/ffi.ts';
import { isOlder, parseVersion } from '../io/linux/versions.ts';

/** Availability of the GSO and GRO offloads, as one packet thread observes it. */
export interface OffloadFacts {
  /** False if the agent runs with `--udp-segmentation off`. */
  readonly segmentation: boolean;
  /** False if the kernel has no `UDP_GRO`. */
  readonly gro: boolean;
  /**
   * Total number of peers, and the number to which the kernel refuses UDP GSO sends. `segmentError`
   * is the errno of one refused send.
   */
  readonly peers: number;
  readonly refusedPeers: number;
  readonly segmentError: number;
  /** Number of switch ports, and numbers of ports that refuse TCP or UDP superframes. */
  readonly ports: number;
  readonly portsWithoutTcp: number;
  readonly portsWithoutUdp: number;
}

/** Status of one GSO or GRO offload: in use, or disabled with a reason. */
export interface OffloadReport {
  readonly offload: 'udp-segment' | 'udp-gro' | 'tcp-superframes' | 'udp-superframes';
  readonly device: 'underlay' | 'interfaces';
  /** True if this GSO or GRO offload is in use for every peer or interface to which it applies. */
  readonly enabled: boolean;
  /** Reason why the offload is disabled, such as an old kernel. */
  readonly reason?: string;
}

/** Minimum Linux versions for the UDP GRO and GSO features that the data plane uses. */
const UDP_GRO_KERNEL = '5.0';
const UDP_SUPERFRAMES_KERNEL = '6.2';
const CHECKSUM_KERNEL = '6.11';
const SWITCHED_OFF = 'switched off by --udp-segmentation';

/**
 * Reports which offloads are in use, and why the remaining offloads are not.
 *
 * @param threads - Offload state of each packet thread. Each thread detects refusals independently.
 * @param kernel - Kernel release, such as `6.1.0-38-amd64`.
 */
export function reportOffloads(
  threads: readonly OffloadFacts[],
  kernel: string,
): readonly OffloadReport[] {
  const most = (count: (facts: OffloadFacts) => number): number =>
    Math.max(0, ...threads.map(count));
  const ports = most((facts) => facts.ports);
  const segmentation = threads.every((facts) => facts.segmentation);
  const superframes = (protocol: string, refused: number, needed = ''): string | undefined => {
    if (refused === 0) return undefined;
    const extent = refused < ports ? `on ${refused} of ${ports} TAPs` : 'on TAPs';
    const hint = needed !== '' && isBefore(kernel, needed) ? ` (needs ${needed})` : '';
    return `kernel ${kernel} refuses ${protocol} superframes ${extent}${hint}`;
  };
  const gro = threads.every((facts) => facts.gro)
    ? undefined
    : `kernel ${kernel} has no UDP_GRO (needs ${UDP_GRO_KERNEL})`;
  const noUdp = superframes(
    'UDP',
    most((facts) => facts.portsWithoutUdp),
    UDP_SUPERFRAMES_KERNEL,
  );
  return [
    row('udp-segment', 'underlay', segmentation ? segmentReason(threads, kernel) : SWITCHED_OFF),
    row('udp-gro', 'underlay', gro),
    row(
      'tcp-superframes',
      'interfaces',
      superframes(
        'TCP',
        most((facts) => facts.portsWithoutTcp),
      ),
    ),
    row('udp-superframes', 'interfaces', segmentation ? noUdp : SWITCHED_OFF),
  ];
}

function isBefore(kernel: string, version: string): boolean {
  return isOlder(parseVersion(kernel) ?? [], parseVersion(version) ?? []);
}

function row(
  offload: OffloadReport['offload'],
  device: OffloadReport['device'],
  reason: string | undefined,
): OffloadReport {
  const enabled = reason === undefined;
  return { offload, device, enabled, ...(enabled ? {} : { reason }) };
}

function segmentReason(threads: readonly OffloadFacts[], kernel: string): string | undefined {
  const [worst] = [...threads].sort((one, other) => other.refusedPeers - one.refusedPeers);
  if (worst === undefined || worst.refusedPeers === 0) return undefined;
  const { peers, refusedPeers, segmentError } = worst;
  // Since Linux 6.11, UDP GSO also works on devices without TX checksum offload.
  const device = isBefore(kernel, CHECKSUM_KERNEL)
    ? `, or the device has no TX checksum offload (needs ${CHECKSUM_KERNEL} then)`
    : '';
  const cause = segmentError === EIO ? `: IPsec protects the route${device}` : '';
  const name = errorName(segmentError);
  return `kernel ${kernel} refuses UDP_SEGMENT to ${refusedPeers} of ${peers} nodes with ${name}${cause}`;
}
