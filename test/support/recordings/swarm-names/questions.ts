// Asks every name of a deployment from every task. Questions and answers are put into words that
// do not depend on IDs or addresses, so that those of two clusters compare.
import { execFile } from 'node:child_process';
import { readFileSync } from 'node:fs';
import { promisify } from 'node:util';
import { CHANGE_MS, type OrchestratorName } from '../../docker/orchestrators.ts';
import { eventually } from '../../lab/cluster.ts';
import type { DeployedTask, Deployment } from './deployment.ts';

const run = promisify(execFile);

/**
 * Answers by the asking task's label and the question. An answer is a sorted list of meanings,
 * joined by spaces, and so empty without a record. The recording omits the empty ones.
 */
export type Answers = Record<string, Record<string, string>>;

/** Name that only the upstream resolvers know. */
const OUTSIDE_NAME = 'a.example';

/** Returns the names that differ between runs, each with its placeholder. */
function placeholders({ tasks }: Deployment): [string, string][] {
  return tasks.flatMap(({ label, name, containerId, hostname, service }) => {
    const pairs: [string, string][] = [
      [name, `<task:${label}>`],
      [containerId, `<id:${label}>`],
    ];
    if (service.hostname?.includes('.Task.')) pairs.push([hostname, `<hostname:${label}>`]);
    return pairs;
  });
}

/** Returns the DNS name of each question. */
function questionsOf(deployment: Deployment): Map<string, string> {
  const { plan, tasks, addresses } = deployment;
  const ofServices = plan.services
    .flatMap(({ key, name, aliases }) => [key, name, ...Object.values(aliases).flat()])
    .flatMap((name) => [name, `tasks.${name}`]);
  const ofTasks = tasks.flatMap(({ name, containerId, hostname }) => [name, containerId, hostname]);
  const networks = new Set(plan.services.flatMap((service) => service.networks));
  const names = [...ofServices, ...ofTasks].flatMap((name) => [
    name,
    ...[...networks].map((network) => `${name}.${network}`),
  ]);
  const reverse = addresses.map(({ address, meaning }): [string, string] => [
    `ptr:${meaning}`,
    `${address.split('.').reverse().join('.')}.in-addr.arpa`,
  ]);
  const forward = [...names, OUTSIDE_NAME].map((name): [string, string] => [
    inWords(deployment, name),
    name,
  ]);
  return new Map([...forward, ...reverse]);
}

/** Returns the meaning of an address or a name. */
function inWords(deployment: Deployment, text: string): string {
  const known = deployment.addresses.find(({ address }) => address === text);
  const pair = placeholders(deployment).find(([name]) => `${text}.`.startsWith(`${name}.`));
  return known?.meaning ?? (pair === undefined ? text : text.replace(...pair));
}

/**
 * Asks a task's resolver with one `dig` in the task's network namespace.
 *
 * @returns the data of each name's records, and the status of an error other than NXDOMAIN
 */
async function dig(task: DeployedTask, names: readonly string[]): Promise<string[][]> {
  const settings = readFileSync(`${task.process}/root/etc/resolv.conf`, 'utf8');
  const [, server] = /^nameserver (\S+)/m.exec(settings) ?? [];
  const flags = '-r +noall +comments +answer +noedns +timeout=20 +tries=1'.split(' ');
  const queries = names.flatMap((name) => ['-q', `${name}.`, name.endsWith('.arpa') ? 'PTR' : 'A']);
  const command = [`--net=${task.process}/ns/net`, 'dig', `@${server}`, ...flags, ...queries];
  const { stdout } = await run('nsenter', command);
  const responses = stdout.split('->>HEADER<<-').slice(1);
  if (responses.length !== names.length) {
    throw new Error(`Expected ${names.length} responses in ${task.label}: ${stdout}`);
  }
  return responses.map((response) => {
    const [, status = ''] = /status: (\w+)/.exec(response) ?? [];
    if (status !== 'NOERROR' && status !== 'NXDOMAIN') return [status];
    return [...response.matchAll(/\sIN\s+\w+\s+(\S+?)\.?$/gm)].map(([, data = '']) => data);
  });
}

/** Waits until a task's node knows the tasks on its networks. Only weft names the starting ones. */
async function untilKnown({ tasks }: Deployment, task: DeployedTask, on: OrchestratorName) {
  const lists = tasks.flatMap(({ service, containerId }) =>
    service.networks
      .filter((network) => task.service.networks.includes(network))
      .flatMap((network) => {
        const own = { name: `${containerId}.${network}`, count: 1 };
        if (service.health === 'starting') return on === 'weft' ? [own] : [];
        return [own, { name: `tasks.${service.name}.${network}`, count: service.hosts.length }];
      }),
  );
  if (lists.length === 0) return;
  const names = lists.map(({ name }) => name);
  const isKnown = async () => {
    const found = await dig(task, names);
    return lists.every(({ count }, index) => found[index]?.length === count) || undefined;
  };
  await eventually(`${task.label} resolves ${names.join(', ')}`, isKnown, CHANGE_MS);
}

export async function askAll(deployment: Deployment, on: OrchestratorName): Promise<Answers> {
  const questions = questionsOf(deployment);
  for (const task of deployment.tasks) await untilKnown(deployment, task, on);
  const asked = deployment.tasks.map(async (task) => {
    const found = await dig(task, [...questions.values()]);
    const entries = [...questions.keys()].map((question, index) => {
      const meanings = (found[index] ?? []).map((data) => inWords(deployment, data));
      return [question, meanings.sort().join(' ')];
    });
    return [task.label, Object.fromEntries(entries)];
  });
  return Object.fromEntries(await Promise.all(asked));
}
