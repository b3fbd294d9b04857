import type { ManagerPart } from '../../../manager/manager-part.ts';
import type { StateView } from '../../../manager/state/cluster-state.ts';
import type { ManagerContext } from '../../../manager/state/manager-context.ts';
import type { ContentRecord, ServiceRecord } from '../../../manager/state/records.ts';
import { acmeSettingsOf, certificateAt } from './acme-schedule.ts';
import {
  DNS_JOB_SECRETS,
  DNS_JOBS,
  findJob,
  HOST_LABEL,
  JOB_MS_MAX,
  jobName,
  removeJob,
} from './dns-jobs.ts';
import { usesDns } from './dns-orders.ts';
import { ROUTED_SERVICES } from './host-certificates.ts';

/** Interval between the checks, while a job or its secret exists. */
const CHECK_MS = 1_000;
/** Age at which no attempt waits for a job any more. */
const AGE_MS_MAX = 2 * JOB_MS_MAX;

/** Remover of the jobs and secrets of DNS-01 whose order has ended, or has lost its purpose. */
export const DNS_ORDERS: ManagerPart = {
  name: 'dns-orders',
  lead: (term) => {
    const { state, scope, writer, clock } = term;
    const loop = scope.loop('remove the jobs of DNS-01', async () => {
      const records = recordsOfJobs(state);
      if (records.some((record) => !isNeeded(term, state, record))) {
        await writer.write((draft) => {
          for (const record of recordsOfJobs(draft)) {
            if (isNeeded(term, draft, record)) continue;
            removeJob(draft, record.spec.Name ?? '', clock.epochMs());
          }
        });
      }
      return records.length > 0 ? CHECK_MS : undefined;
    });
    const wake = (): void => {
      if (recordsOfJobs(state).length > 0) loop.wake(CHECK_MS);
    };
    state.subscribe(wake, scope.signal);
    wake();
    return {};
  },
};

function recordsOfJobs(view: StateView): (ServiceRecord | ContentRecord)[] {
  return [...view.select(DNS_JOBS), ...view.select(DNS_JOB_SECRETS)];
}

function isNeeded(
  term: ManagerContext,
  view: StateView,
  { spec: { Name = '', Labels }, createdAtMs }: ServiceRecord | ContentRecord,
): boolean {
  const host = Labels?.[HOST_LABEL] ?? '';
  const settings = acmeSettingsOf(view);
  const order = settings && certificateAt(view, host, settings.directory).order;
  return (
    order !== undefined &&
    jobName(term, order.key) === Name &&
    findJob(view, Name) !== undefined &&
    Math.abs(term.clock.epochMs() - createdAtMs) < AGE_MS_MAX &&
    usesDns(view, host) &&
    [...view.select(ROUTED_SERVICES)].some(({ routes }) => routes?.some((one) => one.host === host))
  );
}
