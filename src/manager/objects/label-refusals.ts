import type { DiscoveredContainer, LabelRefusal } from '../protocol/session-protocol.ts';
import type { Draft } from '../state/state-writer.ts';

/** What a container of a node asks for by its labels. */
export interface LabelRequest {
  readonly nodeId: string;
  readonly container: DiscoveredContainer;
}

/** Something that operators should hear of. */
export interface LabelNotice {
  readonly message: string;
  readonly fields: Readonly<Record<string, unknown>>;
  readonly isWarning: boolean;
}

/** What labels ask for and do not get, gathered over one pass. BOUNDED by the containers and their ports. */
export class LabelRefusals {
  /** By node. */
  readonly #refusals = new Map<string, LabelRefusal[]>();

  add({ nodeId, container }: LabelRequest, message: string): void {
    const refusal = { containerId: container.id, message };
    const refusals = this.#refusals.get(nodeId);
    if (refusals === undefined) this.#refusals.set(nodeId, [refusal]);
    else refusals.push(refusal);
  }

  addAll(wishes: readonly LabelRequest[], message: string): void {
    for (const wish of wishes) this.add(wish, message);
  }

  /** Notes them beside the containers. @returns what operators have not been told yet */
  save(draft: Draft): LabelNotice[] {
    return [...draft.all('labelled')].flatMap((record) => {
      const refusals = this.#refusals.get(record.id) ?? [];
      if (JSON.stringify(refusals) === JSON.stringify(record.refusals)) return [];
      draft.save('labelled', { ...record, refusals });
      const known = new Set(record.refusals.map((refusal) => JSON.stringify(refusal)));
      const names = new Map(record.containers.map(({ id, name }) => [id, name]));
      return refusals
        .filter((refusal) => !known.has(JSON.stringify(refusal)))
        .map(({ containerId, message: reason }) => ({
          message: 'a label of a container is refused',
          fields: { nodeId: record.id, container: names.get(containerId), containerId, reason },
          isWarning: true,
        }));
    });
  }
}
