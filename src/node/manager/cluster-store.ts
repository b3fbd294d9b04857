import type { Duplex } from 'node:stream';
import { z } from 'zod';
import type { Log } from '../../core/capabilities.ts';
import type { Json, Store } from '../../core/store.ts';
import { StoreError } from '../../core/store-error.ts';
import type { Leadership, LeadershipState, Term } from '../../io/etcd/leadership.ts';
import type { MemberStart } from '../../io/etcd/member-flags.ts';
import type { ManagerTrust } from '../../io/manager-client.ts';
import {
  type Backup,
  type BackupSource,
  restoreBackup,
  writeBackup,
} from '../../io/store/backup.ts';
import { checkEmpty, checkFinished, copyStore } from '../../io/store/copy.ts';
import { RotatingBackups } from '../../io/store/rotating-backups.ts';
import { SealedStore } from '../../io/store/sealed.ts';
import { SqliteStore } from '../../io/store/sqlite.ts';
import { SYSTEM_CLOCK } from '../../io/system.ts';
import { RecordFormats } from '../../manager/state/record-formats.ts';
import type { NodeRecord } from '../../manager/state/records.ts';
import type { Peer } from '../../pki/node-identity.ts';
import { ManagedEtcd } from './managed-etcd.ts';
import {
  type EtcdSettings,
  type ManagerFiles,
  type ManagerPeer,
  type StateSettings,
  stateSettingsSchema,
} from './manager-files.ts';

/** What a node gets that becomes a manager. Secret. */
const invitationSchema = z.object({
  settings: stateSettingsSchema,
  /** In base64. */
  stateKey: z.string(),
  /** Of etcd's members; absent if weft runs none. */
  members: z.array(z.string()).exactOptional(),
  managers: z.array(z.object({ nodeId: z.string(), address: z.string() })),
});

/** Whose state a backup is, and what opens it. */
export type BackupFacts = Pick<BackupSource, 'clusterId' | 'secret'>;

const QUORUM_ADVICE =
  'More than half of the managers must run: start or unlock the others. ' +
  'If they are lost for good, run "weft init --force-new-cluster" on one that is left';

/** Backups that a manager keeps by itself. */
const BACKUPS_KEPT = 24;
const BACKUP_INTERVAL_MS = 3_600_000;
const FIRST_BACKUP_INTERVAL_MS = 10_000;

/** What {@link ClusterStore} works with. */
export interface ClusterStoreOptions {
  readonly runDirectory: string;
  readonly log: Log;
  readonly trust: () => ManagerTrust;
  /** Returns the address that gossip has for a live node. */
  readonly addressOf: (nodeId: string) => string | undefined;
  /** What there is of the state on this host is of no use any more: it is to be opened anew. */
  readonly onLost: (error: unknown) => void;
  /** Asks the leading manager to let this host be one again. */
  readonly invitation: () => Promise<unknown>;
}

/** Opens the cluster's state for this host's manager, wherever it is, and lets other managers at it. */
export class ClusterStore {
  readonly #home: ManagerFiles;
  readonly #options: ClusterStoreOptions;
  /** This host's node. */
  readonly #nodeId: string;
  readonly #backups: RotatingBackups;
  #stateKey: Uint8Array | undefined;
  #members: ManagedEtcd | undefined;
  /** Shared by concurrent callers: two instances would write the same file and take the same sockets. */
  #opening: Promise<ManagedEtcd> | undefined;
  #isLost = false;

  constructor(home: ManagerFiles, options: ClusterStoreOptions, nodeId: string) {
    this.#home = home;
    this.#options = options;
    this.#nodeId = nodeId;
    this.#backups = new RotatingBackups(home.backupDirectory, {
      keep: BACKUPS_KEPT,
      firstIntervalMs: FIRST_BACKUP_INTERVAL_MS,
      intervalMs: BACKUP_INTERVAL_MS,
    });
  }

  /**
   * A new state, with a new key.
   *
   * @param baseRevision - Where its revisions go on from.
   * @throws {StoreError} if it cannot be there
   */
  async create(settings: StateSettings, baseRevision = 0): Promise<ManagerState> {
    this.#stateKey ??= await this.#home.stateKey.create();
    await this.#home.setSettings(settings);
    const state = await this.#reach(settings, { kind: 'new' }, baseRevision);
    try {
      await checkEmpty(state.sealed);
      return state;
    } catch (error) {
      await state.close();
      throw error;
    }
  }

  /**
   * The state that a backup holds, in place of a new one.
   *
   * @throws {StoreError} if it cannot be there
   */
  async restore(settings: StateSettings, backup: Backup): Promise<ManagerState> {
    this.#stateKey = backup.stateKey;
    await this.#home.setSettings(settings);
    const state = await this.#reach(settings, { kind: 'new' }, backup.revision);
    try {
      await restoreBackup(backup, { store: state.sealed, stateKeyFile: this.#home.stateKey });
      return state;
    } catch (error) {
      await state.close();
      throw error;
    }
  }

  /**
   * Moves the state to another place. Nobody may write to it meanwhile. Where that fails, it stays where it is.
   *
   * @throws {StoreError} if it cannot be there, or there is one already
   */
  async move(settings: StateSettings): Promise<void> {
    const { kind } = await this.#home.settings();
    const before = await this.open();
    try {
      const { revision } = await before.sealed.list('');
      const after = await this.#reach(settings, { kind: 'new' }, revision);
      try {
        await copyStore(before.sealed, after.sealed);
      } finally {
        await after.close();
      }
      await this.#home.setSettings(settings);
    } finally {
      await before.close();
    }
    if (kind === 'members') {
      await (await this.#openMembers()).erase();
      this.#members = undefined;
    } else await this.#home.removeStateFile();
  }

  /**
   * Lets this host's member of etcd go on without the others, too few of which are left to agree on anything. What
   * only they knew is lost.
   */
  async forceNew(): Promise<void> {
    const { kind } = await this.#home.settings();
    if (kind !== 'members') return;
    await this.close();
    const members = await this.#openMembers();
    await members.setPeers([]);
    await members.start({ kind: 'force-new' });
    this.#isLost = false;
  }

  /** Writes a backup that is kept until somebody removes it. @returns the path */
  async backUpOutdated(state: ManagerState, about: BackupFacts): Promise<string> {
    const time = new Date(SYSTEM_CLOCK.epochMs()).toISOString().replace(/[-:]|\.\d+/g, '');
    const path = `${this.#home.backupDirectory}/${about.clusterId}-outdated-${time}.weft-backup`;
    await this.backUp(path, state, about);
    return path;
  }

  /** Ends this host's member of etcd. */
  async stop(): Promise<void> {
    const { kind } = await this.#home.settings();
    await this.close();
    if (kind === 'members') await this.#stopMember();
  }

  /** Writes a backup of the state. @param secret - What opens it: see {@link BackupSource}. */
  async backUp(path: string, state: ManagerState, about: BackupFacts): Promise<void> {
    await writeBackup(path, await this.#backupSource(state, about));
  }

  /** Keeps backups on this host: of the first hour some, then one of each hour for a day. */
  async backUpRegularly(state: ManagerState, revision: number, about: BackupFacts): Promise<void> {
    await this.#backups.run(revision, await this.#backupSource(state, about));
  }

  async #backupSource(state: ManagerState, about: BackupFacts): Promise<BackupSource> {
    const nowMs = SYSTEM_CLOCK.epochMs();
    return { store: state.sealed, stateKey: await this.#openKey(), nowMs, ...about };
  }

  /** The state of before. @throws {StoreError} if it cannot be reached, STORE_LOCKED */
  async open(): Promise<ManagerState> {
    if (this.#isLost) await this.#joinAgain();
    const state = await this.#reach(await this.#home.settings(), { kind: 'resume' });
    try {
      await checkFinished(state.sealed);
      return state;
    } catch (error) {
      await state.close();
      throw error;
    }
  }

  /**
   * Finds the ways to other managers, so that etcd's members reach each other before there is a state; nothing if
   * weft runs no members.
   */
  async prepare(): Promise<void> {
    const { kind } = await this.#home.settings();
    if (kind === 'members') await this.#openMembers();
  }

  /** Opens the key of a manager that is locked. @throws {StoreError} if `unlockKey` does not */
  async unlock(unlockKey: string): Promise<void> {
    this.#stateKey = await this.#home.stateKey.unlock(unlockKey);
  }

  /** Lets a node be a manager, too. */
  async invite(nodeId: string, managers: readonly NodeRecord[]): Promise<Json> {
    const settings = await this.#home.settings();
    const members = await this.#members?.invite(nodeId, managers);
    return {
      settings: JSON.parse(JSON.stringify(settings)),
      stateKey: Buffer.from(await this.#openKey()).toString('base64'),
      managers: (this.#members?.peers ?? []).map((peer) => ({ ...peer })),
      ...(members === undefined ? {} : { members }),
    };
  }

  /** Takes what {@link ClusterStore.invite} of another manager has said. */
  async accept(invitation: unknown): Promise<void> {
    const { settings, stateKey, members, managers } = invitationSchema.parse(invitation);
    await this.erase();
    const key = new Uint8Array(Buffer.from(stateKey, 'base64'));
    this.#stateKey = await this.#home.stateKey.create({ key });
    await this.#home.setSettings(settings);
    if (members === undefined) return;
    const own = await this.#openMembers();
    await own.setPeers(managers);
    await own.start({ kind: 'join', members });
  }

  /** Takes over a connection that another manager's etcd member has made. */
  takeOver(socket: Duplex, peer: Peer): void {
    if (this.#members === undefined) socket.destroy();
    else this.#members.accept(socket, peer);
  }

  /** Who the managers are by now. */
  async setPeers(peers: readonly ManagerPeer[]): Promise<void> {
    await this.#members?.setPeers(peers);
  }

  /** What a manager does for the members of etcd from time to time; the one that leads does more. */
  async tend(isLeading: boolean): Promise<void> {
    await this.#members?.makeRoom();
    if (isLeading) await this.#members?.tend();
    await this.#members?.savePeers();
  }

  /** Lets the other managers do without this one. */
  async depart(): Promise<void> {
    await this.#members?.depart();
  }

  /**
   * Prepares this host for a new state. One that was never complete is removed.
   *
   * @returns the directory to which the state of another cluster was moved; undefined if there was none
   */
  async makeRoom(): Promise<string | undefined> {
    if (!(await this.#home.hasState())) {
      await this.erase();
      await this.#home.setIncomplete();
      return undefined;
    }
    const { kind } = await this.#home.settings().catch(() => ({ kind: 'file' }));
    if (kind === 'members') await this.#stopMember();
    const aside = await this.setAside();
    await this.#home.setIncomplete();
    return aside;
  }

  /** Moves the state to a directory of its own. @returns the directory */
  async setAside(): Promise<string> {
    const aside = await this.#home.setAside(SYSTEM_CLOCK.epochMs());
    this.#options.log.warn({ directory: aside }, 'the state of another cluster was moved aside');
    return aside;
  }

  /** Ends this host's part in the state. */
  async erase(): Promise<void> {
    const { kind } = await this.#home.settings().catch(() => ({ kind: 'file' }));
    if (kind === 'members') await (await this.#openMembers()).erase();
    this.#members = undefined;
    await this.#home.erase();
  }

  async close(): Promise<void> {
    const members = this.#members;
    await members?.release();
    if (this.#members === members) this.#members = undefined;
  }

  async #stopMember(): Promise<void> {
    const { MemberProcess } = await import('../../io/etcd/member-process.ts');
    await new MemberProcess(this.#home.memberDirectory).stop();
  }

  /** This host's member has no data, or was removed: it is let in as a new one. */
  async #joinAgain(): Promise<void> {
    await this.accept(await this.#options.invitation());
    this.#isLost = false;
  }

  async #openKey(): Promise<Uint8Array> {
    if (this.#stateKey === undefined) {
      const known = await this.#home.stateKey.read();
      if (known?.kind === 'locked') throw new StoreError({ code: 'STORE_LOCKED' });
      // Another key would not open the state that there is.
      if (known === undefined) throw this.#home.stateKey.missing();
      this.#stateKey = known.key;
    }
    return this.#stateKey;
  }

  async #openMembers(): Promise<ManagedEtcd> {
    const { runDirectory, log, trust, addressOf, onLost } = this.#options;
    const lost = (error: unknown): void => {
      this.#isLost = true;
      onLost(error);
    };
    const options = { runDirectory, log, trust, addressOf, onLost: lost };
    if (this.#members !== undefined) return this.#members;
    this.#opening ??= ManagedEtcd.open(this.#home, options, this.#nodeId);
    try {
      this.#members = await this.#opening;
      return this.#members;
    } finally {
      this.#opening = undefined;
    }
  }

  async #reach(
    settings: StateSettings,
    start: MemberStart,
    baseRevision = 0,
  ): Promise<ManagerState> {
    const { log } = this.#options;
    const stateKey = await this.#openKey();
    if (settings.kind === 'file') {
      return fileState(this.#home.stateFile, stateKey, { log, isNew: start.kind === 'new' });
    }
    const options = { log, baseRevision };
    if (settings.kind === 'etcd') return await etcdState(settings, stateKey, options);
    const endpoint = await (await this.#openMembers()).start(start);
    return await etcdState({ endpoints: [endpoint], prefix: ETCD_PREFIX }, stateKey, {
      ...options,
      quorumAdvice: QUORUM_ADVICE,
    });
  }
}

/** What the keys of a cluster begin with in etcd. */
export const ETCD_PREFIX = 'weft/';

/** Who may change the state, as {@link Leadership} has it: the only manager always may. */
export type Candidacy = Pick<Leadership, 'state' | 'takeOver' | 'resign' | 'close'>;

/** The cluster's state as one manager reaches it. */
export interface ManagerState {
  /** Whether managers of other hosts can reach it. */
  readonly isShared: boolean;
  /** Steps that end a loss of the quorum; absent if weft does not run the store. */
  readonly quorumAdvice?: string | undefined;
  /** Its values are in clear here. */
  readonly store: Store;
  /** The same as it is kept: sealed. */
  readonly sealed: Store;
  /**
   * The revision that has all that anybody has written until now.
   *
   * @throws {StoreError} STORE_NO_QUORUM
   */
  head(): Promise<number>;
  /**
   * Stands for the leadership: `store` takes writes while this manager has it.
   *
   * @param value - What others learn of this manager when it leads.
   */
  stand(value: Leader, onChange: (state: LeadershipState) => void): Candidacy;
  close(): Promise<void>;
}

/** Says that no manager leads, and what an administrator can do. */
export function noLeader({ quorumAdvice }: ManagerState): string {
  return quorumAdvice === undefined ? 'no manager leads' : `no manager leads. ${quorumAdvice}`;
}

/** How managers know the one that leads. */
export interface Leader {
  readonly nodeId: string;
  /** `host:port`. */
  readonly address: string;
}

/**
 * The state in a file of this manager.
 *
 * @param isNew - Makes the file. Otherwise it must be there.
 */
export function fileState(
  path: string,
  stateKey: Uint8Array,
  { log, isNew }: { readonly log: Log; readonly isNew: boolean },
): ManagerState {
  const sealed = SqliteStore.open({ path, log, mustExist: !isNew });
  const store = new SealedStore(sealed, stateKey, new RecordFormats());
  return {
    isShared: false,
    store,
    sealed,
    head: async () => 0, // whoever writes has been told by the same process
    stand: (_, onChange) => {
      const state = { kind: 'leading', term: { key: '', revision: 0 } } as const;
      queueMicrotask(() => onChange(state));
      return { state, takeOver: async () => true, resign: async () => {}, close: async () => {} };
    },
    close: () => store.close(),
  };
}

/** The state in etcd, on all of whose endpoints the same is. Loaded on demand: most hosts never need it. */
export async function etcdState(
  settings: EtcdSettings,
  stateKey: Uint8Array,
  options: { readonly log: Log; readonly baseRevision: number; readonly quorumAdvice?: string },
): Promise<ManagerState> {
  const { log, baseRevision, quorumAdvice } = options;
  const [{ EtcdClient }, { EtcdStore }, { Leadership }] = await Promise.all([
    import('../../io/etcd/etcd-client.ts'),
    import('../../io/store/etcd.ts'),
    import('../../io/etcd/leadership.ts'),
  ]);
  const { endpoints, prefix, tls, credentials } = settings;
  const client = await EtcdClient.open({
    endpoints,
    log,
    quorumAdvice,
    ...(tls === undefined ? {} : { tls }),
    ...(credentials === undefined ? {} : { credentials }),
  });
  try {
    const etcd = await EtcdStore.open({ client, prefix, log, baseRevision });
    const store = new SealedStore(etcd, stateKey, new RecordFormats());
    return {
      isShared: true,
      quorumAdvice,
      store,
      sealed: etcd,
      head: () => etcd.head(),
      stand: (value, onChange) =>
        new Leadership({
          client,
          prefix,
          log,
          value: { ...value },
          onChange: (state) => {
            if (state.kind === 'leading') etcd.fence = state.term;
            onChange(state);
          },
        }),
      close: async () => {
        await store.close();
        client.close();
      },
    };
  } catch (error) {
    client.close();
    throw error;
  }
}

export type { LeadershipState, Term };
