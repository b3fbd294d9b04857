// Carries out the planned operations of a plan.
import { setTimeout as delay } from 'node:timers/promises';
import type { Service } from '../../src/protocol/docker/docker-api.ts';
import type { ServiceSpec } from '../../src/protocol/docker/service-spec.ts';
import { HTTP_PROXY_NAME } from '../../src/protocol/options/http-routes.ts';
import { RELEASE_STOP_MS } from '../releases/release.ts';
import type { Bed, BedNode } from './bed.ts';
import { nowMs } from './history.ts';
import { BARE, CLIENTS, GUARDED, type Operation } from './plan.ts';
import { SERVER_PORT, type Workload } from './workload.ts';

/** Time for which a canary gets traffic. */
const CANARY_MS = 3_000;
/** Time for which a rebooting host is off. The other nodes find it dead meanwhile. */
const POWER_OFF_MS = 7_000;
/** Subnet without a client (RFC 5737). */
const NOBODY = '192.0.2.0/24';

/**
 * Issues an operation, and returns when its last command has returned.
 *
 * @returns the nodes that the command has named as unconfirmed, or undefined if it has failed
 */
export async function operate(
  bed: Bed,
  workload: Workload,
  operation: Operation,
): Promise<readonly string[] | undefined> {
  switch (operation.kind) {
    case 'update':
      await editService(bed, operation.service, (spec) => ({
        ...withNewTasks(spec, undefined),
        UpdateConfig: { ...spec.UpdateConfig!, Order: operation.order },
      }));
      return [];
    case 'canary':
      await runCanary(bed, workload, operation.service, operation.isPromoted);
      return [];
    case 'scale': {
      const Mode = { Replicated: { Replicas: operation.replicas } };
      await editService(bed, operation.service, (spec) => ({ ...spec, Mode }));
      return [];
    }
    case 'drain':
      for (const flags of [['drain', '--wait'], ['active']]) {
        await bed.manager.agent.weft('node', 'update', '--availability', ...flags, operation.node);
      }
      return [];
    case 'reboot':
      await reboot(bed, bed.node(operation.node));
      return [];
    case 'backup':
      bed.removeBackup();
      await bed.manager.agent.weft('store', 'backup', bed.backupPath);
      return [];
    case 'restart':
    case 'upgrade': {
      const node = bed.node(operation.node);
      await node.stop('SIGTERM', operation.kind === 'upgrade' ? RELEASE_STOP_MS : undefined);
      node.install();
      await node.start();
      return [];
    }
    case 'route':
      await lendPrefix(bed, operation.owner);
      return [];
    case 'enable':
      await bed.manager.agent.weft('http', 'enable');
      return [];
    case 'protect':
      return await protect(bed, workload, operation);
    case 'encryption':
      await bed.until(`the encryption is ${operation.mode}`, async () => {
        await bed.manager.agent.weft('update', '--encryption', operation.mode);
        return [];
      });
      return [];
    case 'forbid':
    case 'permit':
      return await changeBarrier(bed, operation);
  }
}

/** Follows the order of the package's units. */
async function reboot({ journal }: Bed, node: BedNode): Promise<void> {
  await node.agent.weft('prepare-shutdown');
  const beganMs = nowMs();
  await node.stop('SIGTERM');
  await node.cutPower();
  await delay(POWER_OFF_MS);
  await node.powerOn();
  journal.record({ kind: 'downtime', node: node.name, beganMs });
}

function editService(bed: Bed, name: string, change: (spec: ServiceSpec) => ServiceSpec) {
  return bed.edit(`/services/${name}`, change);
}

function withNewTasks(spec: ServiceSpec, canary: string | undefined): ServiceSpec {
  const { 'weft.canary': _, ...labels } = spec.Labels ?? {};
  return {
    ...spec,
    Labels: canary === undefined ? labels : { ...labels, 'weft.canary': canary },
    TaskTemplate: { ...spec.TaskTemplate, ForceUpdate: (spec.TaskTemplate.ForceUpdate ?? 0) + 1 },
  };
}

async function runCanary(bed: Bed, workload: Workload, name: string, isPromoted: boolean) {
  const path = `/services/${name}`;
  await editService(bed, name, (spec) => withNewTasks(spec, '30%'));
  await bed.until(`the canary of ${name} waits`, async () => {
    const { UpdateStatus } = await bed.call<Service>('GET', path);
    return UpdateStatus?.State === 'paused' ? [] : [`${UpdateStatus?.Message}`];
  });
  await workload.settle();
  await delay(CANARY_MS);
  if (!isPromoted) return await bed.edit(path, (spec) => spec, { rollback: 'previous' });
  await bed.until(`the update of ${name} continues`, async () => {
    const { Version } = await bed.call<Service>('GET', path);
    await bed.call('POST', `/weft${path}/continue`, { query: { version: Version.Index } });
    return [];
  });
}

/** Routes a prefix of the host name of {@link BARE} to another service, until all nodes follow. */
async function lendPrefix(bed: Bed, owner: string): Promise<void> {
  const { hostName } = bed.plan.services.find(({ name }) => name === BARE)!;
  const own = (await bed.call<Service>('GET', `/services/${owner}`)).Spec.Labels!['weft.http']!;
  // The clients' paths begin with the number of a message, which is never 0.
  const prefix = `${hostName}/0`;
  const serviceAt = (address: string) =>
    bed.programs.serviceAt(address, `http://${prefix}/operator/0`);
  for (const expected of [owner, BARE]) {
    const routes = expected === owner ? `${own},${prefix}:${SERVER_PORT}` : own;
    await editService(bed, owner, (spec) => ({
      ...spec,
      Labels: { ...spec.Labels, 'weft.http': routes },
    }));
    await bed.until(`${expected} serves ${prefix}`, async () => {
      const services = await Promise.all(bed.nodes.map(({ host }) => serviceAt(host.address)));
      return services.filter((name) => name !== expected).map((name) => `${name} answers`);
    });
  }
}

/** Repeats the command until it succeeds, as an operator does after a fault has interrupted it. */
async function protect(
  bed: Bed,
  workload: Workload,
  { owner, protection, updatesProxy }: Extract<Operation, { readonly kind: 'protect' }>,
): Promise<readonly string[]> {
  const route = workload.gateRoute(
    bed.plan.services.find(({ name }) => name === owner)!,
    protection,
  );
  if (updatesProxy)
    await editService(bed, HTTP_PROXY_NAME, (spec) => withNewTasks(spec, undefined));
  let unconfirmed: readonly string[] = [];
  await bed.until(`${route} is in force`, async () => {
    unconfirmed = await updateService(bed, owner, ['--http-add', route]);
    return [];
  });
  return unconfirmed;
}

/**
 * Uses the command line, because its success is the promise that the change is in force.
 *
 * @returns the nodes that the command's warnings name
 */
async function updateService({ manager, nodes }: Bed, service: string, flags: readonly string[]) {
  const { stderr } = await manager.agent.weft('service', 'update', '--quiet', ...flags, service);
  return nodes.map(({ name }) => name).filter((name) => stderr.includes(name));
}

async function changeBarrier(
  bed: Bed,
  { kind, barrier }: Extract<Operation, { readonly barrier: unknown }>,
): Promise<readonly string[] | undefined> {
  const { publishedPort } = bed.plan.services.find(({ name }) => name === GUARDED)!;
  const restriction = ['tcp', 'udp'].map((name) => `${publishedPort}/${name},from=${NOBODY}`);
  const flags =
    barrier === 'rule'
      ? ['--deny-from', kind === 'forbid' ? CLIENTS : '']
      : ['--label-add', `weft.publish=${kind === 'forbid' ? restriction.join(' ') : ''}`];
  try {
    return await updateService(bed, GUARDED, flags);
  } catch (error) {
    if (kind === 'permit') throw error;
    return undefined;
  }
}
