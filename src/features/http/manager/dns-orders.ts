// Orders with the challenge DNS-01. A job runs lego with the leader's account and a request, so it
// sees no key of a site, and prints only the public chain.

import { createContent } from '../../../manager/objects/contents.ts';
import { createService } from '../../../manager/objects/services.ts';
import type { StateView } from '../../../manager/state/cluster-state.ts';
import type { ManagerContext } from '../../../manager/state/manager-context.ts';
import type { TaskRecord } from '../../../manager/state/records.ts';
import type { Draft } from '../../../manager/state/state-writer.ts';
import { isFinished, isLive } from '../../../manager/state/task-states.ts';
import type { Labels } from '../../../protocol/docker/docker-api.ts';
import {
  invalidLabel,
  isLogUnavailable,
  ManagerError,
} from '../../../protocol/http/manager-error.ts';
import { DNS_SETTINGS } from '../../../protocol/options/dns-settings.ts';
import { runtimeOf } from '../../../protocol/options/runtimes.ts';
import { type AcmeClient, AcmeError, type AcmeSession } from '../../../protocol/pki/acme.ts';
import { certificateAt } from './acme-schedule.ts';
import {
  DNS_JOBS,
  findJob,
  HOST_LABEL,
  JOB_MS_MAX,
  jobName,
  removeJob,
  taskOfJob,
} from './dns-jobs.ts';
import { dnsVariables } from './dns-variables.ts';
import { LEGO_FAILED, type LegoOrder, legoInput, legoJob } from './lego-job.ts';
import { jobError, lastMessage, legoError, providerError } from './lego-problems.ts';
import { httpProxyOf } from './proxy-lookup.ts';

const { DnsProvider, DnsSecret, DnsDomains, DnsImage } = DNS_SETTINGS;
const POLL_MS = 500;
/** Longest wait for a node, or for its log. Nodes need some time to find a new leader. */
const STALL_MS_MAX = 60_000;
/** Room for a chain and for lego's last message. */
const LOG_LINES_MAX = 500;

/** Checks whether the CA validates a host by DNS-01. */
export function usesDns(view: StateView, host: string): boolean {
  const labels = httpProxyOf(view)?.spec.Labels ?? {};
  if (labels[DnsProvider.label] === undefined) return false;
  const domains = DnsDomains.parse(labels[DnsDomains.label] ?? '');
  return domains?.some((domain) => `.${host}`.endsWith(`.${domain}`)) ?? true;
}

/** @throws {ManagerError} INVALID unless the proxy's new labels allow orders by DNS-01 */
export function checkDnsSettings(view: StateView, labels: Labels): void {
  const given = Object.values(DNS_SETTINGS).find(({ label }) => label in labels);
  if (given !== undefined && !(DnsProvider.label in labels)) {
    const [flag] = given.flag.split(' ');
    throw invalidLabel(
      given.label,
      `it needs a provider, expected --dns-provider, or ${flag} none`,
    );
  }
  if (DnsImage.label in labels && runtimeOf(labels) === 'process') {
    const reason = "the runtime process uses the host's lego, expected --dns-image none";
    throw invalidLabel(DnsImage.label, reason);
  }
  try {
    variablesOf(view, labels);
  } catch (error) {
    if (!(error instanceof RangeError)) throw error;
    throw invalidLabel(DnsSecret.label, error.message);
  }
}

/** Some providers need no secret, because they use the identity of the machine. */
function variablesOf(view: StateView, labels: Labels = {}): LegoOrder['variables'] {
  const secretName = labels[DnsSecret.label];
  return secretName === undefined ? new Map() : dnsVariables(view, secretName);
}

/**
 * Returns the chain and key of a new certificate, in PEM. The job stays until the certificate is
 * stored, so that another leader could read its result too.
 *
 * @throws {AcmeError} if the order fails
 */
export async function orderByDns(
  term: ManagerContext,
  client: AcmeClient,
  session: AcmeSession,
  host: string,
): Promise<string> {
  const { state, scope, clock, certificates } = term;
  const write = (build: (draft: Draft) => void): Promise<void> =>
    term.writer.write((draft) => {
      scope.signal.throwIfAborted();
      build(draft);
    });
  const known = certificateAt(state, host, session.directory).order;
  const { key } = known ?? (await client.newKey());
  if (known === undefined) {
    await write((draft) => {
      const record = certificateAt(draft, host, session.directory);
      draft.save('certificates', { ...record, order: { key } });
    });
  }
  const name = jobName(term, key);
  const order = {
    host,
    session: { ...session, key: certificates.toSec1(session.key) },
    request: certificates.requestSite(key, host),
  };
  try {
    while (findJob(state, name) === undefined) {
      if (isRecordInUse(state, host)) await scope.pause(POLL_MS);
      await write((draft) => {
        if (!isRecordInUse(draft, host)) startJob(draft, term, name, order);
      });
    }
    return `${await chainOfJob(term, name)}\n${key}`;
  } catch (error) {
    if (error instanceof AcmeError) await write((draft) => removeJob(draft, name, clock.epochMs()));
    throw error;
  }
}

/** Checks whether a job needs the same TXT record: `x.test` and `*.x.test` have one name. */
function isRecordInUse(view: StateView, host: string): boolean {
  const domainOf = (name = ''): string => name.replace('*.', '');
  return [...view.select(DNS_JOBS)]
    .filter(({ spec }) => domainOf(spec.Labels?.[HOST_LABEL]) === domainOf(host))
    .some((job) => !isFinished(taskOfJob(view, job)?.status.state ?? 'new'));
}

function startJob(
  draft: Draft,
  { random, clock, rules }: ManagerContext,
  Name: string,
  given: Omit<LegoOrder, 'variables'>,
): void {
  const proxy = httpProxyOf(draft)?.spec;
  if (proxy === undefined || !usesDns(draft, given.host)) throw jobError('DNS-01 was turned off');
  const context = { random, rules, nowMs: clock.epochMs(), heldPorts: new Set<never>() };
  // A user who has removed the job may have left its secret.
  removeJob(draft, Name, context.nowMs);
  try {
    const order = { ...given, variables: variablesOf(draft, proxy.Labels) };
    const Data = new TextEncoder().encode(legoInput(order)).toBase64();
    const Labels = { [HOST_LABEL]: order.host };
    const secret = createContent(draft, 'secret', { Name, Labels, Data }, context);
    createService(draft, legoJob(proxy, order, secret), context);
  } catch (error) {
    if (!(error instanceof RangeError || error instanceof ManagerError)) throw error;
    throw jobError(error.message, { cause: error });
  }
}

/** Waits for the end of a job, and returns its output. */
async function chainOfJob(term: ManagerContext, name: string): Promise<string> {
  const { state, scope, clock } = term;
  const untilMs = clock.nowMs() + JOB_MS_MAX;
  for (let wellAtMs = clock.nowMs(); ; await scope.pause(POLL_MS)) {
    scope.signal.throwIfAborted();
    const job = findJob(state, name);
    if (job === undefined) throw jobError('the job was removed');
    const task = taskOfJob(state, job);
    let obstacle: string | undefined;
    if (task?.nodeId === undefined) obstacle = task?.status.err ?? 'the job has no node';
    else if (isFinished(task.status.state) || clock.nowMs() >= untilMs) {
      try {
        return await resultOf(term, task);
      } catch (error) {
        if (!isLogUnavailable(error)) throw error;
        obstacle = `the job's log is lost: ${error.message}`;
      }
    } else if (!isLive(task)) throw jobError("the job's node is down or drained");
    if (obstacle === undefined) wellAtMs = clock.nowMs();
    else if (clock.nowMs() - wellAtMs >= STALL_MS_MAX) throw jobError(obstacle);
  }
}

/** Returns the chain of a task that has ended or is overdue. Also throws LOG_UNAVAILABLE. */
async function resultOf(term: ManagerContext, task: TaskRecord): Promise<string> {
  const { state, exitCode, err } = task.status;
  const hasRun = state === 'running' || state === 'complete' || exitCode !== undefined;
  if (!hasRun) throw jobError(err ?? `the job's task is ${state}`);
  const log = { stdout: '', stderr: '' };
  const options = { follow: false, tail: LOG_LINES_MAX, signal: term.scope.signal };
  for await (const { stream, line, partial } of await term.openLog(task, options)) {
    log[stream] += partial === true ? line : `${line}\n`;
  }
  if (state === 'complete') return log.stdout;
  if (exitCode === LEGO_FAILED) throw legoError(log.stderr, term.clock.epochMs());
  const last = lastMessage(log.stderr);
  if (state !== 'running') throw jobError([err, last].filter(Boolean).join(': '));
  throw providerError(`no result after ${JOB_MS_MAX / 60_000} minutes: ${last}`);
}
