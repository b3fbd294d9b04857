import { macOfIpv4, parseIpv4 } from '../../../core/net/address.ts';
import { parseIpv6 } from '../../../core/net/ip.ts';
import type { RecordRings } from '../../../dataplane/fast-path/bpf/record-rings.ts';
import { LocalApiError } from '../../../node/common/local-api-error.ts';
import type { EndpointRecord } from '../../../node/gossip/announcements.ts';
import type { EndpointIndex } from '../../../node/gossip/endpoint-index.ts';
import { SINCE_MS_MAX } from '../../../protocol/messages/recorder-messages.ts';
import type { AssignmentSet, TaskAssignment } from '../../../protocol/session-protocol.ts';
import type { RuleNames } from '../node/capture-target.ts';
import { PacketNames, type PastEndpoint } from './packet-names.ts';
import type { PreciseClock } from './precise-clock.ts';
import type { PacketFilter, Recording } from './recording.ts';

/** Maximum number of removed endpoints whose names the recorder remembers. */
const PAST_ENDPOINTS_MAX = 1_024;

export interface LocalRecordingDeps {
  /** Rings of the recorder. Undefined if the recorder is off. */
  readonly rings: RecordRings | undefined;
  readonly monotonicMs: () => number;
  readonly view: Pick<EndpointIndex, 'endpoints' | 'onRemoved'>;
  readonly assignments: () => AssignmentSet | undefined;
  readonly ruleName: RuleNames;
}

/** Reader of this node's rings, which adds the names of tasks, services and rules to the packets. */
export class LocalRecording {
  readonly #deps: LocalRecordingDeps;
  readonly #clock: PreciseClock;
  /** Removed endpoints, oldest first. The map is BOUNDED by {@link PAST_ENDPOINTS_MAX}. */
  readonly #past = new Map<string, PastEndpoint>();

  constructor(deps: LocalRecordingDeps, clock: PreciseClock) {
    this.#deps = deps;
    this.#clock = clock;
    if (deps.rings !== undefined) deps.view.onRemoved((record) => this.#remember(record));
  }

  /**
   * Copies the packets of the last `sinceMs` milliseconds.
   *
   * @param task - Task whose addresses to name even if this agent has never seen its endpoints.
   * @throws {LocalApiError} if the recorder is off
   */
  read(sinceMs: number, filter: PacketFilter, task?: TaskAssignment): Recording {
    const { rings, view, assignments, ruleName } = this.#deps;
    if (rings === undefined) throw new LocalApiError(409, 'its agent runs with --recorder off');
    const { nowUs, originUs } = this.#clock.read();
    const fromUs = nowUs - sinceMs * 1_000;
    const records = rings.snapshot(fromUs, nowUs);
    const gaps = [['all', rings.startUs] as const, ...rings.horizons()]
      .filter(([, untilUs]) => untilUs > fromUs)
      .map(([ring, untilUs]) => ({ ring, untilUs: originUs + Math.min(untilUs, nowUs) }));
    const untilUs = Number.POSITIVE_INFINITY;
    const current = Array.from(view.endpoints(), ({ record }) => ({ record, untilUs }));
    const endpoints = [
      ...this.#past.values(),
      ...(task ? endpointsOf(task, nowUs) : []),
      ...current,
    ];
    const names = new PacketNames({ assignments: assignments(), endpoints, ruleName });
    const unknown = names.unknown(filter);
    return {
      head: { fromUs: originUs + fromUs, toUs: originUs + nowUs, gaps, unknown },
      packets: {
        *[Symbol.iterator]() {
          for (const record of records) yield names.describe(record, filter, originUs);
        },
      },
    };
  }

  #remember(record: EndpointRecord): void {
    const untilUs = this.#deps.monotonicMs() * 1_000;
    const key = `${record.taskId} ${record.networkId} ${record.address}`;
    this.#past.delete(key);
    this.#past.set(key, { record, untilUs });
    for (const [oldest, endpoint] of this.#past) {
      const isRecent = endpoint.untilUs > untilUs - SINCE_MS_MAX * 1_000;
      if (isRecent && this.#past.size <= PAST_ENDPOINTS_MAX) return;
      this.#past.delete(oldest);
    }
  }
}

function endpointsOf(task: TaskAssignment, untilUs: number): PastEndpoint[] {
  const owner = { taskId: task.id, serviceId: task.serviceId, names: [task.name] };
  return task.attachments.map(({ networkId, address: text, address6 }) => {
    const address = parseIpv4(text);
    const own6 = address6 === undefined ? {} : { address6: parseIpv6(address6) };
    return { record: { ...owner, networkId, address, ...own6, mac: macOfIpv4(address) }, untilUs };
  });
}
