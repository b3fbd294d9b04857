import type { Scope } from '../../../core/scope.ts';
import { RECORDED_MS } from '../../../dataplane/fast-path/bpf/record-rings.ts';
import { packageVersion } from '../../../io/package-version.ts';
import { namedTask } from '../../../node/common/find-named.ts';
import { LocalApiError } from '../../../node/common/local-api-error.ts';
import type { NodeQueries } from '../../../node/queries/node-queries.ts';
import { RECORDER_QUERIES, SINCE_MS_MAX } from '../../../protocol/messages/recorder-messages.ts';
import type { TaskStatusReport } from '../../../protocol/session-protocol.ts';
import { ClusterRecording } from './cluster-recording.ts';
import { FailedTasks, failedTasksIn } from './failed-tasks.ts';
import { LocalRecording, type LocalRecordingDeps } from './local-recording.ts';
import { PreciseClock } from './precise-clock.ts';
import { encodeRecording, type Recording } from './recording.ts';

/** Maximum number of recordings that a node sends at a time. Each holds a copy of its packets. */
const STREAMS_MAX = 4;
/** Timeout of the reader of a recording. */
const STREAM_TIMEOUT_MS = 300_000;

export interface RecorderDeps extends LocalRecordingDeps {
  readonly scope: Scope;
  readonly queries: NodeQueries;
}

/** Recorder of a node. Answers other nodes, and keeps the last packets of failed tasks. */
export class Recorder {
  readonly cluster: ClusterRecording;
  readonly failed: FailedTasks;
  readonly #deps: RecorderDeps;
  readonly #local: LocalRecording;
  /** Functions that end the running streams. The set is BOUNDED by {@link STREAMS_MAX}. */
  readonly #streams = new Set<() => void>();

  constructor(deps: RecorderDeps, stateDirectory: string) {
    const { scope, queries } = deps;
    const precise = new PreciseClock(deps.monotonicMs, () => scope.clock.epochMs());
    const epochUs = (): number => {
      const { nowUs, originUs } = precise.read();
      return originUs + nowUs;
    };
    this.#deps = deps;
    this.#local = new LocalRecording(deps, precise);
    this.failed = new FailedTasks(scope.child(), failedTasksIn(stateDirectory));
    // The streams read the rings, which the data plane releases later.
    scope.defer(() => {
      for (const end of this.#streams) end();
    });
    this.cluster = new ClusterRecording({
      queries,
      epochUs,
      application: `weft ${packageVersion()}`,
    });
    queries.serve(RECORDER_QUERIES, {
      clock: () => ({ epochUs: epochUs() }),
      packets: ({ query: { sinceMs, waitedMs, ...filter } }) =>
        this.#stream(() => this.#local.read(sinceMs + waitedMs, filter)),
      failed: () => this.failed.list(),
      failedPackets: ({ id }) => this.#stream(() => this.failed.read(id)),
    });
  }

  /** Saves the last minute of a task that has just failed. */
  taskChanged({ taskId, state, timestampMs }: TaskStatusReport): void {
    const { rings, assignments } = this.#deps;
    const { clock } = this.#deps.scope;
    if (state !== 'failed' || rings === undefined) return;
    const assigned = assignments()?.tasks.find(({ id }) => id === taskId);
    // A restarted agent also reports earlier failures.
    if (assigned === undefined || clock.epochMs() - timestampMs > SINCE_MS_MAX) return;
    const failedAtMs = Math.round(timestampMs);
    const task = {
      taskId,
      task: namedTask(assigned).name,
      service: assigned.serviceName,
      failedAtMs,
    };
    void this.failed.keep(task, assigned.serviceId, () => {
      const sinceMs = RECORDED_MS + Math.max(0, clock.epochMs() - failedAtMs);
      return this.#local.read(sinceMs, { task: taskId }, assigned);
    });
  }

  async #stream(read: () => Recording | Promise<Recording>): Promise<ReadableStream<Uint8Array>> {
    if (this.#streams.size >= STREAMS_MAX) {
      throw new LocalApiError(409, `it already sends ${STREAMS_MAX} recordings`);
    }
    let chunks: AsyncGenerator<Uint8Array> | undefined;
    const end = (): void => {
      chunks = undefined;
      cancelTimeout();
      this.#streams.delete(end);
    };
    const cancelTimeout = this.#deps.scope.after(STREAM_TIMEOUT_MS, end);
    this.#streams.add(end);
    try {
      chunks = encodeRecording(await read());
    } catch (error) {
      end();
      throw error;
    }
    const pull = async (controller: ReadableStreamDefaultController): Promise<void> => {
      if (chunks === undefined) throw new Error('the reader was too slow');
      const { done, value } = await chunks.next();
      if (done !== true) return controller.enqueue(value);
      end();
      controller.close();
    };
    return new ReadableStream({ pull, cancel: end });
  }
}
