import type { EngineInfo } from '../../io/docker/engine-objects.ts';
import type { NodeDescription } from '../../manager/protocol/session-protocol.ts';
import type { HostEngine } from '../common/host-engine.ts';

/** What this node's engine is, for as long as it answers. */
export class EngineFacts {
  readonly #onChanged: () => void;
  readonly #unfollow: () => Promise<void>;
  #info: EngineInfo | undefined;

  /**
   * @param deps.onChanged - Called when {@link EngineFacts.describe} says something else than before.
   * @param deps.onConnected - Called when the engine answers, for the first time or again; must not fail.
   */
  constructor(
    { client, watcher }: HostEngine,
    deps: { readonly onChanged: () => void; readonly onConnected: () => Promise<void> },
  ) {
    this.#onChanged = deps.onChanged;
    this.#unfollow = watcher.follow({
      connected: async () => {
        this.#set(await client.info());
        await deps.onConnected();
      },
      disconnected: () => this.#set(undefined),
      event: () => {},
    });
  }

  /**
   * Adds to a node's description what its engine is good for, while it answers. Of labels the node's own
   * win.
   */
  describe(node: NodeDescription): NodeDescription {
    if (this.#info === undefined) return node;
    const { version, plugins, labels } = this.#info;
    return {
      ...node,
      runtimes: [...(node.runtimes ?? []), 'docker'],
      labels: { ...labels, ...node.labels },
      engine: { version, plugins },
    };
  }

  /** Says nothing of the engine any more. */
  async close(): Promise<void> {
    await this.#unfollow();
  }

  #set(info: EngineInfo | undefined): void {
    if (JSON.stringify(info) === JSON.stringify(this.#info)) return;
    this.#info = info;
    this.#onChanged();
  }
}
