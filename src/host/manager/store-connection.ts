import type { Log } from '../../core/capabilities.ts';
import type { Store } from '../../core/store.ts';
import { RecordFormats } from '../../manager/state/record-formats.ts';
import type { EtcdSettings } from '../../protocol/messages/invitation.ts';
import type { EtcdClientOptions } from '../../store/etcd/etcd-client.ts';
import type { Leadership, LeadershipOptions } from '../../store/etcd/leadership.ts';
import { SealedStore } from '../../store/sealed.ts';
import { SqliteStore } from '../../store/sqlite.ts';

/** One manager's place in the election. With a SQLite store, it always leads. */
export type Candidacy = Pick<Leadership, 'state' | 'takeOver' | 'recordPulse' | 'resign' | 'close'>;

/** Open connection of one manager to the cluster store. */
export interface ManagerState {
  /** True if managers on other hosts can use the cluster store, which is the case with etcd. */
  readonly isShared: boolean;
  /** Advice for the operator after a loss of quorum. Absent unless the store is managed etcd. */
  readonly quorumAdvice?: string | undefined;
  /** Cluster store with transparent encryption: callers read and write plaintext values. */
  readonly store: Store;
  /** Raw cluster store, whose values are encrypted. */
  readonly sealed: Store;
  /** Returns a revision with all committed writes. Throws STORE_NO_QUORUM in an outage. */
  head(): Promise<number>;
  /** Enters the election with `value`. The store accepts writes only from the leader. */
  stand(value: Leader, hooks: Pick<LeadershipOptions, 'onChange' | 'isUnrivaled'>): Candidacy;
  close(): Promise<void>;
}

export interface Leader {
  readonly nodeId: string;
  /** Address of the leader's manager port, as `host:port`. */
  readonly address: string;
}

export function noLeader({ quorumAdvice }: ManagerState): string {
  return quorumAdvice === undefined ? 'no manager leads' : `no manager leads. ${quorumAdvice}`;
}

/** Opens a store in a local SQLite file, which must exist unless `isNew`. */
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
    head: async () => 0, // This process is the only SQLite writer, so it has always seen the latest revision.
    stand: (_, { onChange }) => {
      const state = { kind: 'leading', term: { key: '', revision: 0 } } as const;
      queueMicrotask(() => onChange(state));
      return {
        state,
        takeOver: async () => true,
        recordPulse: () => {},
        resign: async () => {},
        close: async () => {},
      };
    },
    close: () => store.close(),
  };
}

/** Loads the etcd client on demand, because most hosts never need it. */
export async function etcdState(
  settings: EtcdSettings,
  stateKey: Uint8Array,
  options: Pick<EtcdClientOptions, 'log' | 'quorumAdvice' | 'roundTripMs'> & {
    readonly baseRevision: number;
  },
): Promise<ManagerState> {
  const { log, baseRevision, quorumAdvice, roundTripMs } = options;
  const [{ EtcdClient }, { EtcdStore }, { Leadership }] = await Promise.all([
    import('../../store/etcd/etcd-client.ts'),
    import('../../store/etcd.ts'),
    import('../../store/etcd/leadership.ts'),
  ]);
  const { endpoints, prefix, tls, credentials } = settings;
  const client = await EtcdClient.open({
    endpoints,
    log,
    quorumAdvice,
    roundTripMs,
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
      stand: (value, { onChange, ...hooks }) =>
        new Leadership({
          client,
          prefix,
          log,
          value: { ...value },
          ...hooks,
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
