import type { Lab } from '../test/support/lab/lab.ts';
import type { Path } from './ground.ts';
import { sendTcp, sendUdp, withLoad } from './iperf.ts';
import { busyCpuSeconds, withCpusAwake } from './machine.ts';
import { pingTimesMs } from './ping.ts';

/** Result of a measurement. */
interface Figure {
  readonly name: string;
  readonly unit: string;
  /** True if the row shows the sum of all runs. A median would hide rare events. */
  readonly isTotal?: true;
  /** Value that the row compares with, because the peers have no such figure. */
  readonly goal?: number;
}

/** Test that runs over a network path, with the names and units of its results. */
export interface Measurement {
  readonly figures: readonly Figure[];
  /** True if the flows end before the fast path can take them over. */
  readonly hasShortFlows?: true;
  /**
   * Runs the test and returns one value for each entry of `figures`.
   *
   * @throws {Error} if the path fails to carry the traffic
   */
  readonly run: (lab: Lab, path: Path, seconds: number) => Promise<readonly number[]>;
}

const PINGS = 500;
const PING_INTERVAL_SECONDS = 0.002;
/** Number of unmeasured pings on every path. A flow's first packets pass through the agents. */
const WARM_UP_PINGS = 20;
/**
 * Ping rate under load. The rate is low enough that the pings sample the queue without adding load.
 */
const LOADED_PINGS_PER_SECOND = 200;
/** Payload size of the datagrams in a flood. */
export const SMALL_DATAGRAM_BYTES = 64;

/**
 * Throughput of one TCP connection, and the CPU time of the whole machine, including sender and
 * receiver.
 */
export const TCP_ONE: Measurement = {
  figures: [
    { name: 'tcp1', unit: 'Gbit/s' },
    { name: 'cpu-seconds-per-gb', unit: 's/GB' },
  ],
  run: async (lab, path, seconds) => {
    const before = busyCpuSeconds();
    const received = await sendTcp(lab, path, seconds, 1);
    const busy = busyCpuSeconds() - before;
    return [(received.amount * 8) / received.seconds / 1e9, busy / (received.amount / 1e9)];
  },
};

/** Rate at which 64-byte datagrams arrive while the sender runs at full speed. */
export const UDP_SMALL: Measurement = {
  figures: [{ name: `udp${SMALL_DATAGRAM_BYTES}`, unit: 'packets/s' }],
  run: async (lab, path, seconds) => {
    const received = await sendUdp(lab, path, seconds, SMALL_DATAGRAM_BYTES);
    return [received.amount / received.seconds];
  },
};

/** Round-trip time while busy loops keep all CPUs from halting. */
export const RTT: Measurement = {
  figures: [{ name: 'rtt-p50', unit: 'ms' }],
  run: (lab, path) => withCpusAwake(lab, path.from, () => pingMedian(lab, path)),
};

/** Round-trip time on an idle machine, including the wake-up time of halted CPUs. */
const RTT_IDLE: Measurement = {
  figures: [{ name: 'rtt-idle-p50', unit: 'ms' }],
  run: pingMedian,
};

/** Round-trip time while a TCP connection saturates the path. */
const RTT_LOADED: Measurement = {
  figures: [
    { name: 'loaded-rtt-p50', unit: 'ms' },
    { name: 'loaded-rtt-p99', unit: 'ms' },
  ],
  run: (lab, path, seconds) =>
    withLoad(lab, path, [], async () => {
      const count = Math.ceil(seconds * LOADED_PINGS_PER_SECOND);
      const times = await pingTimesMs(lab, path, {
        count,
        intervalSeconds: 1 / LOADED_PINGS_PER_SECOND,
        warmUp: WARM_UP_PINGS,
      });
      return [percentile(times, 50), percentile(times, 99)];
    }),
};

/** Full set of measurements for a path between two hosts. */
export const ALL_MEASUREMENTS: readonly Measurement[] = [
  TCP_ONE,
  tcpParallel(8),
  tcpParallel(64),
  UDP_SMALL,
  RTT,
  RTT_IDLE,
  RTT_LOADED,
];

function tcpParallel(streams: number): Measurement {
  return {
    figures: [{ name: `tcp${streams}`, unit: 'Gbit/s' }],
    run: async (lab, path, seconds) => {
      const received = await sendTcp(lab, path, seconds, streams);
      return [(received.amount * 8) / received.seconds / 1e9];
    },
  };
}

async function pingMedian(lab: Lab, path: Path): Promise<readonly number[]> {
  const pings = { count: PINGS, intervalSeconds: PING_INTERVAL_SECONDS, warmUp: WARM_UP_PINGS };
  return [percentile(await pingTimesMs(lab, path, pings), 50)];
}

/** Returns the nearest-rank percentile of sorted values. */
function percentile(sorted: readonly number[], percent: number): number {
  return sorted[Math.ceil((sorted.length * percent) / 100) - 1] ?? Number.NaN;
}
