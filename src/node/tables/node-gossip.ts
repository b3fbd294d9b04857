import { parseBase64 } from '../../core/base64.ts';
import type { Log } from '../../core/capabilities.ts';
import type {
  GossipKeysAssignment,
  GossipKeysReport,
  GossipSettings,
} from '../../manager/protocol/gossip-protocol.ts';
import type { NodeDescription } from '../../manager/protocol/session-protocol.ts';
import type { StepFailed } from '../common/shared-deps.ts';
import type { Identity } from '../files/identity.ts';
import type { GossipKeyFile } from '../files/node-files.ts';
import { ClusterGossip, type ClusterGossipDeps } from './cluster-gossip.ts';

/** What {@link NodeGossip} works with. */
export interface NodeGossipDeps extends ClusterGossipDeps {
  readonly log: Log;
  /** Told that the manager is to hear of other keys. */
  readonly keysChanged: () => void;
  readonly failed: StepFailed;
}

/** How it is set up. */
export interface NodeGossipOptions {
  readonly identity: Identity;
  readonly description: NodeDescription;
  /** File that stores the gossip keys. It already holds the keys from the join response. */
  readonly gossipKeyFile: GossipKeyFile;
  /** Directory on a tmpfs for state that survives an agent restart but not a reboot. */
  readonly runDir: string;
  /** True if no interface has the advertised address. The node then does not gossip. */
  readonly isAddressMissing: boolean;
  /** By which this node gossips until it is started anew. */
  readonly settings: GossipSettings;
}

/** How a node gossips: with whom, by which settings, and by which keys. */
export class NodeGossip {
  readonly peers: ClusterGossip;
  /** The keys that this node gossips by. */
  readonly keys: GossipKeys;
  readonly #deps: NodeGossipDeps;
  readonly #settings: GossipSettings;
  readonly #isAddressMissing: boolean;
  /** Whether it has been said that the settings are not the manager's. */
  #hasWarned = false;

  constructor(deps: NodeGossipDeps, options: NodeGossipOptions) {
    const { identity, description, gossipKeyFile: file, runDir, settings } = options;
    this.#deps = deps;
    this.#settings = settings;
    this.#isAddressMissing = options.isAddressMissing;
    const memoryFile = `${runDir}/endpoints.jsonl`;
    this.peers = new ClusterGossip(deps, { identity, settings, description, memoryFile });
    this.keys = new GossipKeys({
      file,
      log: deps.log,
      apply: (keys, modes) => this.peers.setKeys(keys, modes),
    });
  }

  /** Recalls what the last agent of this host knew; gossip itself is silent until {@link start}. */
  async recall(): Promise<void> {
    await this.peers.recall();
    await this.keys.recall();
  }

  /**
   * Starts to gossip. In a cluster that encrypts, a node without keys waits for those that the manager tells it. A node
   * without its address does not gossip: it starts anew once there is an address.
   *
   * @throws {Error} if the port is taken
   */
  async start(): Promise<void> {
    if (this.#isAddressMissing) return;
    if (this.#settings.encryption && this.keys.count === 0) {
      this.#deps.log.warn({}, 'no gossip keys are known: gossip waits for a manager');
    } else {
      await this.peers.start();
    }
  }

  /** Takes the keys that a manager told. Tasks and networks do not depend on them. */
  async takeKeys(told: GossipKeysAssignment | undefined): Promise<void> {
    if (told === undefined) return;
    try {
      if (await this.keys.take(told)) this.#deps.keysChanged();
      if (this.keys.count > 0 && !this.#isAddressMissing) await this.peers.start();
    } catch (error) {
      this.#deps.failed(error, 'gossip keys');
    }
  }

  /** Says once if gossip was started by other settings than the manager's. */
  compareSettings(told: GossipSettings | undefined): void {
    const { encryption: _, ...used } = this.#settings;
    const { encryption: __, ...wanted } = told ?? this.#settings;
    if (this.#hasWarned || JSON.stringify(wanted) === JSON.stringify(used)) return;
    this.#hasWarned = true;
    const fields = { told: wanted, used };
    this.#deps.log.warn(fields, 'gossip settings differ: restart the agent to use them');
  }
}

/** What {@link GossipKeys} works with. */
export interface GossipKeysDeps {
  readonly file: GossipKeyFile;
  readonly log: Log;
  /** Makes gossip use these keys, the one to seal by first. */
  readonly apply: (
    keys: readonly Uint8Array[],
    options: { readonly seal: boolean; readonly strict: boolean },
  ) => void;
}

/** The keys that this node gossips by: from its file, and then as the manager tells them. */
export class GossipKeys {
  readonly #deps: GossipKeysDeps;
  #held: GossipKeysAssignment | undefined;
  #report: GossipKeysReport = { mode: 'accept', ids: [] };

  constructor(deps: GossipKeysDeps) {
    this.#deps = deps;
  }

  /** How many there are. */
  get count(): number {
    return this.#held?.keys.length ?? 0;
  }

  /** Whether nothing but what is sealed may be said. */
  get isStrict(): boolean {
    return this.#held?.mode === 'strict';
  }

  /** What the manager is told: ids, and no keys. */
  get report(): GossipKeysReport {
    return this.#report;
  }

  /** Takes up the keys of the last agent. @throws {Error} if their file is damaged */
  async recall(): Promise<void> {
    const kept = await this.#deps.file.read();
    if (kept === undefined) return;
    this.#use(kept);
    this.#confirm(kept);
  }

  /**
   * Takes up what the manager says, if it is anything new. It is confirmed once it is on disk, so
   * that what others rely on survives this process. A disk that takes nothing does not keep it from
   * being used.
   *
   * @returns whether it was new
   */
  async take(told: GossipKeysAssignment): Promise<boolean> {
    if (JSON.stringify(told) === JSON.stringify(this.#held)) return false;
    this.#use(told);
    await this.#deps.file.keep(told).catch((error: unknown) => {
      this.#deps.log.error({ error: String(error) }, 'gossip keys cannot be kept on disk');
    });
    this.#confirm(told);
    const { mode, ids: keyIds } = this.#report;
    this.#deps.log.info({ mode, keyIds }, 'gossip keys changed');
    return true;
  }

  #use(assignment: GossipKeysAssignment): void {
    const { mode } = assignment;
    const keys = assignment.keys.flatMap(({ key }) => parseBase64(key) ?? []);
    this.#deps.apply(keys, { seal: mode !== 'accept', strict: mode === 'strict' });
    this.#held = assignment;
  }

  #confirm({ mode, keys }: GossipKeysAssignment): void {
    this.#report = { mode, ids: keys.map(({ id }) => id) };
  }
}
