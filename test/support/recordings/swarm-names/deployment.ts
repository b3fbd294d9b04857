// Deploys a plan, and finds what the orchestrator has chosen: IDs, slots and addresses.

import type { DockerEngine } from '../../docker/docker-engine.ts';
import { CHANGE_MS, type ListedTask, type Orchestrator } from '../../docker/orchestrators.ts';
import { eventually } from '../../lab/cluster.ts';
import { labelOf, type Plan, type PlannedService, stackFile } from './stacks.ts';

export interface DeployedTask {
  /** Result of {@link labelOf}. */
  readonly label: string;
  readonly service: PlannedService;
  readonly name: string;
  readonly containerId: string;
  readonly hostname: string;
  /** Path of the container's main process below `/proc`. */
  readonly process: string;
}

/** Address of a task or VIP of a service. */
export interface Address {
  readonly address: string;
  /** Text such as `shop1_db@host1/shop1_back` or `vip:shop1_db/shop1_back`. */
  readonly meaning: string;
}

export interface Deployment {
  readonly plan: Plan;
  readonly tasks: readonly DeployedTask[];
  readonly addresses: readonly Address[];
}

interface ListedService {
  readonly ID: string;
  readonly Spec: { readonly Name: string };
  readonly Endpoint: { readonly VirtualIPs?: readonly { NetworkID: string; Addr: string }[] };
}

interface Container {
  readonly Id: string;
  readonly Name: string;
  readonly State: { readonly Pid: number };
  readonly Config: { readonly Hostname: string };
}

export async function deploy(cluster: Orchestrator, plan: Plan): Promise<void> {
  await cluster.run('network', 'create', '--driver', 'overlay', plan.shared);
  for (const stack of plan.stacks) await cluster.deploy(stack, stackFile(plan, stack));
}

/** Waits until each task of a deployed plan has a running container, and its planned state. */
export async function untilDeployed(cluster: Orchestrator, plan: Plan): Promise<Deployment> {
  const tasks: DeployedTask[] = [];
  const addresses: Address[] = [];
  const add = (cidr: string, meaning: string) =>
    addresses.push({ address: cidr.replace(/\/.*/, ''), meaning });
  for (const service of plan.services) {
    const { ID } = await cluster.get<ListedService>(`/services/${service.name}`);
    const look = () => startedTasks(cluster, service, ID);
    const started = await eventually(`${service.name} has started`, look, CHANGE_MS);
    const networkNames = new Map<string, string>();
    for (const { task, engine, container } of started) {
      const label = labelOf(service, engine.host.name, task.Slot);
      tasks.push({
        label,
        service,
        name: `${service.name}.${service.isGlobal ? task.NodeID : task.Slot}.${task.ID}`,
        containerId: container.Id.slice(0, 12),
        hostname: container.Config.Hostname,
        process: `/proc/${engine.namespacesPid}/root/proc/${container.State.Pid}`,
      });
      for (const { Network, Addresses } of task.NetworksAttachments ?? []) {
        networkNames.set(Network.ID, Network.Spec.Name);
        for (const cidr of Addresses) add(cidr, `${label}/${Network.Spec.Name}`);
      }
    }
    const listed = await cluster.get<ListedService>(`/services/${ID}`);
    for (const { NetworkID, Addr } of listed.Endpoint.VirtualIPs ?? []) {
      if (Addr) add(Addr, `vip:${service.name}/${networkNames.get(NetworkID)}`);
    }
  }
  return { plan, tasks: tasks.sort((a, b) => (a.label < b.label ? -1 : 1)), addresses };
}

async function startedTasks(cluster: Orchestrator, service: PlannedService, serviceId: string) {
  const state = service.health === 'starting' ? 'starting' : 'running';
  const tasks = (await cluster.get<ListedTask[]>('/tasks')).filter(
    (task) => task.ServiceID === serviceId && task.Status.State === state,
  );
  if (tasks.length !== service.hosts.length) return undefined;
  const started: { task: ListedTask; engine: DockerEngine; container: Container }[] = [];
  for (const task of tasks) {
    for (const engine of cluster.engines) {
      for (const { Id } of await engine.containers({ name: [task.ID] })) {
        started.push({ task, engine, container: await engine.get(`/containers/${Id}/json`) });
      }
    }
  }
  return started.length === tasks.length ? started : undefined;
}
