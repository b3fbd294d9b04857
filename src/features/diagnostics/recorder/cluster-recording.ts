import { findNamed } from '../../../node/common/find-named.ts';
import { LocalApiError } from '../../../node/common/local-api-error.ts';
import {
  type MissingNode,
  missingNode,
  type NodeQueries,
  type QueriedNode,
} from '../../../node/queries/node-queries.ts';
import {
  type FailedTaskList,
  RECORDER_QUERIES,
  type RecordingRequest,
} from '../../../protocol/messages/recorder-messages.ts';
import { KEPT_MS } from './failed-tasks.ts';
import { mergedFile } from './merged-file.ts';
import { NodeStream, type NodeStreamDeps } from './node-stream.ts';
import { isNamed } from './packet-names.ts';
import { FILTER_NAMES } from './recording.ts';

export interface ClusterRecordingDeps extends NodeStreamDeps {
  readonly queries: Pick<NodeQueries, 'nodes' | 'ask' | 'json' | 'askAll'>;
  /** Name of the capturing application for the pcapng header, such as `weft 1.2.3`. */
  readonly application: string;
}

export class ClusterRecording {
  readonly #deps: ClusterRecordingDeps;

  constructor(deps: ClusterRecordingDeps) {
    this.#deps = deps;
  }

  /** Streams pcapng. Throws a `LocalApiError` if no node answers, or none knows a name. */
  async capture({ node, ...query }: RecordingRequest): Promise<ReadableStream<Uint8Array>> {
    const all = this.#deps.queries.nodes();
    const nodes = node === undefined ? all : [findNamed('nodes', node, all)];
    const { streams, missing } = await this.#open(nodes, (nodeId, waitedMs) =>
      this.#deps.queries.ask(nodeId, RECORDER_QUERIES.packets, { query: { ...query, waitedMs } }),
    );
    const unknown = FILTER_NAMES.find((name) =>
      streams.every(({ head }) => head.unknown.includes(name)),
    );
    if (unknown !== undefined) {
      for (const stream of streams) stream.close();
      throw new LocalApiError(
        404,
        `Cannot find the ${unknown} ${JSON.stringify(query[unknown])}: expected the name or ID of a ${unknown} that a node knows${missingText(missing)}`,
      );
    }
    const filters = FILTER_NAMES.flatMap((name) => (query[name] ? `, ${name} ${query[name]}` : []));
    const title = `Packet headers of the last ${query.sinceMs / 1_000} s${filters.join('')}`;
    return mergedFile(streams, { application: this.#deps.application, title, missing });
  }

  async failedTasks(): Promise<FailedTaskList> {
    const { answers, missing } = await this.#deps.queries.askAll(RECORDER_QUERIES.failed, {});
    const tasks = answers.flatMap(({ node: { id: nodeId, name: node }, value }) =>
      value.map((task) => ({ ...task, nodeId, node, expiresAtMs: task.failedAtMs + KEPT_MS })),
    );
    return { tasks: tasks.sort((a, b) => b.failedAtMs - a.failedAtMs), missing };
  }

  /** Streams a failed task's packets; `web.1` selects the latest. Throws if no node has them. */
  async captureFailed(reference: string): Promise<ReadableStream<Uint8Array>> {
    const { queries, application } = this.#deps;
    const { tasks, missing } = await this.failedTasks();
    const found = tasks.find(({ taskId: id, task: name }) =>
      isNamed({ id, name, aliases: [`${name}.${id}`] }, reference),
    );
    if (found === undefined) {
      throw new LocalApiError(
        404,
        `Cannot find packets of the failed task ${JSON.stringify(reference)}: expected a task of "weft capture --list-failed"${missingText(missing)}`,
      );
    }
    const nodes = queries.nodes().filter(({ id }) => id === found.nodeId);
    const { streams } = await this.#open(nodes, (nodeId) =>
      queries.ask(nodeId, RECORDER_QUERIES.failedPackets, { id: found.taskId }),
    );
    const title = `Packet headers of the failed task ${found.task} (${found.taskId})`;
    return mergedFile(streams, { application, title, missing });
  }

  /** @throws {LocalApiError} if no node answers */
  async #open(
    nodes: readonly QueriedNode[],
    ask: (nodeId: string, waitedMs: number) => Promise<Response>,
  ): Promise<{ streams: NodeStream[]; missing: MissingNode[] }> {
    const deps = this.#deps;
    const missing: MissingNode[] = [];
    const orMissing = <Value>(node: QueriedNode, value: Promise<Value>): Promise<Value[]> =>
      value.then(
        (one) => [one],
        (error: unknown) => {
          missing.push(missingNode(node, error));
          return [];
        },
      );
    const startUs = deps.epochUs();
    const compared = await Promise.all(
      nodes.map(async (node) => {
        const offsets = await orMissing(node, NodeStream.compareClock(deps, node));
        return offsets.map((offset) => ({ node, offset }));
      }),
    );
    // The wait for a silent node must not move the start of the time span.
    const waitedMs = Math.max(0, Math.round((deps.epochUs() - startUs) / 1_000));
    const opened = await Promise.all(
      compared
        .flat()
        .map((one) => orMissing(one.node, NodeStream.open(one, ask(one.node.id, waitedMs)))),
    );
    const streams = opened.flat();
    if (streams.length > 0) return { streams, missing };
    throw new LocalApiError(
      409,
      `Cannot read recorded packets: no node sent any${missingText(missing)}`,
    );
  }
}

function missingText(missing: FailedTaskList['missing']): string {
  return missing.map(({ name, reason }) => `; node ${name} is missing: ${reason}`).join('');
}
