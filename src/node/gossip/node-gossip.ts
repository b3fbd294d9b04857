import { parseBase64 } from '../../core/base64.ts';
import type { Log } from '../../core/capabilities.ts';
import { isSameJson } from '../../core/json-values.ts';
import { tolerateDamage } from '../../io/file-error.ts';
import type {
  GossipKeysAssignment,
  GossipKeysReport,
  GossipSettings,
} from '../../protocol/gossip-protocol.ts';
import type { NodeDescription } from '../../protocol/session-protocol.ts';
import type { Identity } from '../files/identity.ts';
import type { GossipKeyFile } from '../files/node-files.ts';
import { ClusterGossip, type ClusterGossipDeps } from './cluster-gossip.ts';

const NO_KEYS: GossipKeysAssignment = { mode: 'accept', keys: [] };

export interface NodeGossipDeps extends ClusterGossipDeps {
  readonly keysChanged: () => void;
}

export interface NodeGossipOptions {
  readonly identity: Identity;
  readonly description: NodeDescription;
  /** Already holds the keys of the join. */
  readonly gossipKeyFile: GossipKeyFile;
  /** Directory on a tmpfs for state that survives an agent restart but not a reboot. */
  readonly runDir: string;
  /** Memfd that holds the endpoints of peers while `runDir` is full. */
  readonly spareFd: number | undefined;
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

export class NodeGossip {
  readonly peers: ClusterGossip;
  readonly keys: GossipKeys;
  readonly #deps: NodeGossipDeps;
  readonly #settings: GossipSettings;
  readonly #isAddressMissing: boolean;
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

  /** Loads the saved endpoints and keys. Gossip sends nothing until {@link start}. */
  async loadSaved(): Promise<void> {
    await this.peers.loadSaved();
    await this.keys.loadSaved();
  }

  /**
   * Starts gossip, unless it waits for a manager's keys. A node without its advertised address does
   * not gossip, and restarts once it has one. Throws if the gossip port is in use.
   */
  async start(): Promise<void> {
    if (this.#isAddressMissing) return;
    if (this.keys.isLost || (this.#settings.encryption && this.keys.count === 0)) {
      this.#deps.scope.log.warn({}, 'no gossip keys are known: gossip waits for a manager');
    } else {
      await this.peers.start();
    }
  }

  /** Never rejects, because tasks and networks do not depend on the keys. */
  async takeKeys(assigned: GossipKeysAssignment | undefined): Promise<void> {
    const { isLost } = this.keys;
    if (assigned === undefined && !isLost) return;
    try {
      if (await this.keys.take(assigned ?? NO_KEYS)) this.#deps.keysChanged();
      if (this.keys.count > 0 || isLost) await this.start();
    } catch (error) {
      this.#deps.scope.failed('gossip keys', error);
    }
  }

  /** Logs one warning if gossip runs with settings that differ from the manager's. */
  compareSettings(assigned: GossipSettings | undefined): void {
    const { encryption: _, ...used } = this.#settings;
    const { encryption: __, ...wanted } = assigned ?? this.#settings;
    if (this.#hasWarned || isSameJson(wanted, used)) return;
    this.#hasWarned = true;
    const fields = { told: wanted, used };
    this.#deps.scope.log.warn(fields, 'gossip settings differ: restart the agent to use them');
  }
}

/** Gossip keyring of this node: first from its file, later from the manager. */
export class GossipKeys {
  readonly #deps: GossipKeysDeps;
  #wasDamaged = false;
  #held: GossipKeysAssignment | undefined;
  #report: GossipKeysReport = { mode: 'accept', ids: [] };

  constructor(deps: GossipKeysDeps) {
    this.#deps = deps;
  }

  get count(): number {
    return this.#held?.keys.length ?? 0;
  }

  /** True from a damaged file until a manager's keys. Gossip may have to be encrypted. */
  get isLost(): boolean {
    return this.#wasDamaged && this.#held === undefined;
  }

  /** True if gossip accepts only encrypted messages. */
  get isStrict(): boolean {
    return this.#held?.mode === 'strict';
  }

  /** Keyring state to report to the manager. Contains key ids, never the keys themselves. */
  get report(): GossipKeysReport {
    return this.#report;
  }

  /** @throws {FileError} if a newer weft wrote the key file */
  async loadSaved(): Promise<void> {
    const kept = await this.#deps.file.read().catch((error: unknown) => {
      this.#wasDamaged = true;
      return tolerateDamage(this.#deps.log, error);
    });
    if (kept === undefined) return;
    this.#use(kept);
    this.#confirm(kept);
  }

  /**
   * Installs the keys, and returns true if they changed. Saves before confirming, so that confirmed
   * keys survive a restart. If saving fails, the keys are still used and confirmed.
   */
  async take(assigned: GossipKeysAssignment): Promise<boolean> {
    if (isSameJson(assigned, this.#held)) return false;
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
