import { parseBase64 } from '../../core/base64.ts';
import type { Log } from '../../core/capabilities.ts';
import type {
  GossipKeysAssignment,
  GossipKeysReport,
  GossipSettings,
} from '../../protocol/gossip-protocol.ts';
import type { NodeDescription } from '../../protocol/session-protocol.ts';
import type { Identity } from '../files/identity.ts';
import type { GossipKeyFile } from '../files/node-files.ts';
import { ClusterGossip, type ClusterGossipDeps } from './cluster-gossip.ts';

export interface NodeGossipDeps extends ClusterGossipDeps {
  /** Called when this node's gossip keys change, so that the node reports them to the manager. */
  readonly keysChanged: () => void;
}

export interface NodeGossipOptions {
  readonly identity: Identity;
  readonly description: NodeDescription;
  /**
   * File that stores the gossip encryption keys. The file already holds the keys received when the
   * node joined the cluster.
   */
  readonly gossipKeyFile: GossipKeyFile;
  /** Directory on a tmpfs for state that survives an agent restart but not a reboot. */
  readonly runDir: string;
  /** Memfd that holds the endpoints of peers while `runDir` is full. */
  readonly spareFd: number;
  /** True if no interface has the advertised address. The node then does not gossip. */
  readonly isAddressMissing: boolean;
  /** Gossip settings, which stay fixed until the node restarts. */
  readonly settings: GossipSettings;
}

export interface GossipKeysDeps {
  readonly file: GossipKeyFile;
  readonly log: Log;
  /** Installs the gossip encryption keys. The first key encrypts, and all keys decrypt. */
  readonly apply: (
    keys: readonly Uint8Array[],
    options: { readonly seal: boolean; readonly strict: boolean },
  ) => void;
}

/** Gossip of a node, together with its settings and encryption keys. */
export class NodeGossip {
  readonly peers: ClusterGossip;
  /** Keys with which this node encrypts and decrypts gossip. */
  readonly keys: GossipKeys;
  readonly #deps: NodeGossipDeps;
  readonly #settings: GossipSettings;
  readonly #isAddressMissing: boolean;
  /** True once the agent has warned that its gossip settings differ from the manager's. */
  #hasWarned = false;

  constructor(deps: NodeGossipDeps, options: NodeGossipOptions) {
    const { identity, description, gossipKeyFile: file, runDir, settings, spareFd } = options;
    this.#deps = deps;
    this.#settings = settings;
    this.#isAddressMissing = options.isAddressMissing;
    const memoryFile = `${runDir}/endpoints.jsonl`;
    this.peers = new ClusterGossip(deps, { identity, settings, description, memoryFile, spareFd });
    this.keys = new GossipKeys({
      file,
      log: deps.scope.log,
      apply: (keys, modes) => this.peers.setKeys(keys, modes),
    });
  }

  /**
   * Loads the endpoints and gossip keys that the agent saved before its restart. Gossip sends
   * nothing until {@link start}.
   */
  async loadSaved(): Promise<void> {
    await this.peers.loadSaved();
    await this.keys.loadSaved();
  }

  /**
   * Starts gossip. In a cluster with gossip encryption, a node without keys first waits for the
   * manager's keys. A node whose advertised address is on no interface does not gossip, and
   * restarts once it has an address.
   *
   * @throws {Error} if the gossip port is in use
   */
  async start(): Promise<void> {
    if (this.#isAddressMissing) return;
    if (this.#settings.encryption && this.keys.count === 0) {
      this.#deps.scope.log.warn({}, 'no gossip keys are known: gossip waits for a manager');
    } else {
      await this.peers.start();
    }
  }

  /**
   * Applies the gossip keys from a manager. Never rejects, because tasks and networks do not depend
   * on the keys.
   */
  async takeKeys(assigned: GossipKeysAssignment | undefined): Promise<void> {
    if (assigned === undefined) return;
    try {
      if (await this.keys.take(assigned)) this.#deps.keysChanged();
      if (this.keys.count > 0 && !this.#isAddressMissing) await this.peers.start();
    } catch (error) {
      this.#deps.scope.failed('gossip keys', error);
    }
  }

  /** Logs one warning if gossip runs with settings that differ from the manager's. */
  compareSettings(assigned: GossipSettings | undefined): void {
    const { encryption: _, ...used } = this.#settings;
    const { encryption: __, ...wanted } = assigned ?? this.#settings;
    if (this.#hasWarned || JSON.stringify(wanted) === JSON.stringify(used)) return;
    this.#hasWarned = true;
    const fields = { told: wanted, used };
    this.#deps.scope.log.warn(fields, 'gossip settings differ: restart the agent to use them');
  }
}

/**
 * Gossip keyring of this node. Loads the encryption keys from a file at startup, and later installs
 * the keys that the manager sends.
 */
export class GossipKeys {
  readonly #deps: GossipKeysDeps;
  #held: GossipKeysAssignment | undefined;
  #report: GossipKeysReport = { mode: 'accept', ids: [] };

  constructor(deps: GossipKeysDeps) {
    this.#deps = deps;
  }

  /** Number of gossip keys. */
  get count(): number {
    return this.#held?.keys.length ?? 0;
  }

  /** True if gossip accepts only encrypted messages. */
  get isStrict(): boolean {
    return this.#held?.mode === 'strict';
  }

  /** Keyring state to report to the manager. Contains key ids, never the keys themselves. */
  get report(): GossipKeysReport {
    return this.#report;
  }

  /**
   * Loads and installs the gossip keys that the agent saved before its restart.
   *
   * @throws {Error} if the key file is damaged
   */
  async loadSaved(): Promise<void> {
    const kept = await this.#deps.file.read();
    if (kept === undefined) return;
    this.#use(kept);
    this.#confirm(kept);
  }

  /**
   * Installs the gossip keys that the manager assigned, if they changed. Saves the keys before
   * confirming them to the manager, so that confirmed keys survive a restart. If saving fails, the
   * keys are still used and confirmed.
   *
   * @returns true if the assigned keys changed
   */
  async take(assigned: GossipKeysAssignment): Promise<boolean> {
    if (JSON.stringify(assigned) === JSON.stringify(this.#held)) return false;
    this.#use(assigned);
    await this.#deps.file.keep(assigned).catch((error: unknown) => {
      this.#deps.log.error({ error: String(error) }, 'cannot save the gossip keys');
    });
    this.#confirm(assigned);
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
