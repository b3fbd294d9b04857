import type { Clock, Log, Random } from '../../core/capabilities.ts';
import type { Scope } from '../../core/scope.ts';
import type { CertificateMaker } from '../../protocol/pki/authority.ts';
import type { LogRecord } from '../../protocol/session-protocol.ts';
import type { ClusterState } from './cluster-state.ts';
import type { PartRules } from './part-rules.ts';
import type { TaskRecord } from './records.ts';
import type { StateWriter } from './state-writer.ts';

/** The cluster state and the capabilities that all components of a manager share. */
export interface ManagerContext {
  /** Lasts as long as the manager. The leader's components get the scope of the term instead. */
  readonly scope: Scope;
  readonly state: ClusterState;
  readonly writer: Pick<StateWriter, 'write'>;
  readonly clock: Clock;
  readonly random: Random;
  readonly log: Log;
  readonly sha256: (data: Uint8Array) => Uint8Array;
  readonly certificates: CertificateMaker;
  readonly rules: readonly PartRules[];
  /** Opens a task's log on this host, or on its node. Throws LOG_UNAVAILABLE. */
  readonly openLog: (
    task: TaskRecord,
    options: { readonly follow: boolean; readonly tail?: number; readonly signal: AbortSignal },
  ) => Promise<AsyncIterable<LogRecord>>;
}

/** A log message from a transaction, which must not log because it may run again. */
export interface Notice {
  readonly message: string;
  readonly fields: Readonly<Record<string, unknown>>;
  readonly isWarning: boolean;
}
