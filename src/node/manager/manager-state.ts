import { z } from 'zod';
import type { Log } from '../../core/capabilities.ts';
import type { Store } from '../../core/store.ts';
import type { EtcdTls } from '../../io/etcd/etcd-endpoint.ts';
import type { Leadership, LeadershipState, Term } from '../../io/etcd/leadership.ts';
import { SealedStore } from '../../io/store/sealed.ts';
import { SqliteStore } from '../../io/store/sqlite.ts';
import { RecordFormats } from '../../manager/state/record-formats.ts';

/** What the keys of a cluster begin with in etcd. */
export const ETCD_PREFIX = 'weft/';

/** Where etcd that others run keeps the cluster, and what it takes to get in. */
export interface EtcdSettings {
  readonly endpoints: readonly string[];
  /** What the cluster's keys begin with. */
  readonly prefix: string;
  readonly tls?: EtcdTls | undefined;
  readonly credentials?: { readonly user: string; readonly password: string } | undefined;
}

/** Where a cluster's state is. Secret: it may hold credentials. */
export type StateSettings =
  /** In a file of the only manager. */
  | { readonly kind: 'file' }
  /** In etcd, whose members weft runs beside the managers. */
  | { readonly kind: 'members' }
  /** In etcd that others run. */
  | ({ readonly kind: 'etcd' } & EtcdSettings);

/** Reads {@link StateSettings}. */
export const stateSettingsSchema: z.ZodType<StateSettings> = z.discriminatedUnion('kind', [
  z.object({ kind: z.literal('file') }),
  z.object({ kind: z.literal('members') }),
  z.object({
    kind: z.literal('etcd'),
    endpoints: z.array(z.string()).min(1),
    prefix: z.string(),
    tls: z
      .object({
        ca: z.string().exactOptional(),
        cert: z.string().exactOptional(),
        key: z.string().exactOptional(),
      })
      .optional(),
    credentials: z.object({ user: z.string(), password: z.string() }).optional(),
  }),
]);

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
    ...{ store, sealed },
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
    ...{ endpoints, log },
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
      ...{ store, sealed: etcd },
      head: () => etcd.head(),
      stand: (value, onChange) =>
        new Leadership({
          ...{ client, prefix, log, value: { ...value } },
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
