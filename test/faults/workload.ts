import { NANOSECONDS_PER_MS } from '../../src/core/durations.ts';
import type { Node, Service, Task } from '../../src/protocol/docker/docker-api.ts';
import { HTTP_PROXY_NAME } from '../../src/protocol/options/http-routes.ts';
import { BUSYBOX_IMAGE } from '../support/docker/docker-images.ts';
import { statusOf, vipOf } from '../support/lab/services.ts';
import type { Bed } from './bed.ts';
import { PLANNED_PROXY_DELAY_MS } from './bounds.ts';
import { PASSWORDS, type Protection, placeOf, USER } from './gates.ts';
import { eventsOf, type Phase, type Route } from './history.ts';
import {
  CLIENTS,
  GUARDED,
  hasSites,
  hasVolume,
  OUTSIDE,
  type ServicePlan,
  STATEFUL,
} from './plan.ts';
import { NEVER } from './spans.ts';
import { Timeline } from './timeline.ts';
import type { Orders } from './traffic.ts';

/** Port of server.c. */
export const SERVER_PORT = 7;
const HTTP_PORT = 80;
/** Global services without traffic. With the client, they give each node twelve real interfaces. */
const FILLERS = ['filler1', 'filler2', 'filler3'];
const NETWORK_OPTIONS = {
  fast: {},
  userspace: { 'fast-path': 'off' },
  encrypted: { encrypted: '' },
};
const IDENTITY = [
  'TASK={{.Task.ID}}',
  'SLOT={{.Task.Slot}}',
  'SERVICE={{.Service.Name}}',
  'NODE={{.Node.Hostname}}',
];
/** A fault may end a new task. A paused update would resume in the midst of a later step. */
const UPDATE_CONFIG = {
  Parallelism: 1,
  Monitor: 1_000 * NANOSECONDS_PER_MS,
  FailureAction: 'continue',
};
const WAITS_FOR_DRAINED_NODE = /volume state is on node \w+, which is drained/;

/** Networks, services, floating addresses and clients of a run. */
export class Workload {
  readonly #bed: Bed;
  readonly #hasProxy: boolean;
  #orders: Orders | undefined;

  constructor(bed: Bed) {
    this.#bed = bed;
    this.#hasProxy = bed.plan.services.some(({ hostName }) => hostName !== undefined);
  }

  /** Creates everything, and waits until each client has had an answer on each route. */
  async deploy(): Promise<void> {
    const bed = this.#bed;
    const create = (path: string, body: object) => bed.call('POST', path, { body });
    const { programs } = bed;
    const sources = await programs.prepare();
    for (const [index, { name, hasIpv6 }] of bed.plan.networks.entries()) {
      const subnets = [`10.77.${index}.0/24`, ...(hasIpv6 ? [`fd77:${index + 1}::/64`] : [])];
      const IPAM = { Config: subnets.map((Subnet) => ({ Subnet })) };
      const body = { Name: name, Driver: 'overlay', EnableIPv6: hasIpv6, IPAM };
      await create('/networks/create', { ...body, Options: NETWORK_OPTIONS[name] });
    }
    for (const Address of Object.values(programs.floating))
      await create('/weft/addresses', { Address });
    if (this.#hasProxy) await create('/weft/http/enable', { Runtime: 'process', Acme: false });
    for (const Name of this.#hasProxy ? PASSWORDS : [])
      await create('/secrets/create', { Name, Data: btoa(`${USER}:${Name}`) });
    for (const service of bed.plan.services) await create('/services/create', this.#spec(service));
    if (hasVolume(bed.plan)) await create('/services/create', this.#statefulSpec());
    for (const name of bed.plan.isSimulated ? [] : FILLERS) {
      const command = [...programs.server, '1', '0'];
      await create('/services/create', this.#globalSpec(name, command));
    }
    await this.settle();
    await this.#writeFirstOrders(sources);
    await create('/services/create', this.#globalSpec(CLIENTS, programs.client));
    programs.startOutside();
    await this.settle();
    await bed.until('the outside client is ready', async () =>
      eventsOf(bed.journal.read(), 'ready').some(({ task }) => task === OUTSIDE) ? [] : ['probes'],
    );
  }

  enter(phase: Phase): void {
    this.#bed.journal.record({ kind: 'phase', phase });
    const { tasks } = new Timeline(this.#bed.journal.read());
    const owners = new Map(tasks.flatMap((task) => task.addresses.map((one) => [one, task])));
    const gone = [...owners].flatMap(([address, { endedMs }]) => (endedMs < NEVER ? address : []));
    this.#order({ phase, gone });
  }

  /** Returns the route of a service's gate, with the options of a protection. */
  gateRoute({ gate, hostName: open }: ServicePlan, { hasList, password }: Protection = {}): string {
    const { hostName, prefix } = placeOf(gate!, open!);
    const listed = hasList ? Object.values(this.#orders!.sources).map(([first]) => first) : [];
    return [
      `${hostName}${prefix}:${SERVER_PORT}`,
      ...listed.map((address) => `from=${address}`),
      ...(password ? [`auth=${password}`] : []),
    ].join();
  }

  #order(change: Partial<Orders>): void {
    this.#orders = { ...this.#orders!, ...change };
    this.#bed.programs.order(this.#orders);
  }

  /** Waits until all nodes are ready, no update runs, and exactly the desired tasks serve. */
  async settle(): Promise<void> {
    await this.#bed.until('the cluster has settled', async () => {
      // The leader's view comes first, because one question costs less than one to each agent.
      for (const find of [this.#nodeObstacles, this.#serviceObstacles, this.#agentObstacles]) {
        const obstacles = await find.call(this);
        if (obstacles.length > 0) return obstacles;
      }
      return [];
    });
  }

  /** Removes the services and floating addresses, and then the networks. */
  async remove(): Promise<void> {
    const bed = this.#bed;
    bed.programs.stopOutside();
    for (const { ID } of await bed.call<readonly Service[]>('GET', '/services')) {
      await bed.call('DELETE', `/services/${ID}`);
    }
    if (this.#hasProxy) await bed.call('POST', '/weft/http/disable');
    for (const address of Object.values(bed.programs.floating)) {
      await bed.call('DELETE', `/weft/addresses/${address}`);
    }
    for (const { name } of bed.plan.networks) {
      await bed.until(`network ${name} is removed`, async () => {
        await bed.call('DELETE', `/networks/${name}`);
        return [];
      });
    }
  }

  async #nodeObstacles(): Promise<string[]> {
    const obstacles: string[] = [];
    for (const node of await this.#bed.call<readonly Node[]>('GET', '/nodes')) {
      const name = node.Description?.Hostname;
      const condition = node.Status.Absence ?? node.Status.State;
      if (condition !== 'ready') obstacles.push(`${name} is ${condition}`);
      if (node.Status.Conditions !== undefined) obstacles.push(`${name} is sick`);
      if (node.ManagerStatus?.Reachability === 'unreachable') obstacles.push(`${name} cannot lead`);
    }
    return obstacles;
  }

  async #serviceObstacles(): Promise<string[]> {
    const bed = this.#bed;
    const services = await bed.call<readonly Service[]>('GET', '/services', {
      query: { status: 'true' },
    });
    const updates = services
      .filter(({ UpdateStatus }) => /updating|rollback_started/.test(UpdateStatus?.State ?? ''))
      .map(({ Spec, UpdateStatus }) => `${Spec.Name}: ${UpdateStatus?.Message}`);
    if (updates.length > 0) return updates;
    const desired = await this.#desiredTasks();
    const ready = new Set(eventsOf(bed.journal.read(), 'ready').map(({ task }) => task));
    // HAProxy records nothing. Its task runs once it has the routes.
    const proxy = services.find(({ Spec }) => Spec.Name === HTTP_PROXY_NAME);
    for (const { ID, ServiceID } of desired) if (ServiceID === proxy?.ID) ready.add(ID);
    const obstacles = desired
      .filter(({ Status }) => !WAITS_FOR_DRAINED_NODE.test(Status.Err ?? ''))
      .filter(({ ID, Status }) => Status.State !== 'running' || !ready.has(ID))
      .map(({ ID, Status }) => `task ${ID} is ${Status.State}, and not ready ${Status.Err ?? ''}`);
    for (const { ID, Spec, UpdateStatus, ServiceStatus } of services) {
      const own = desired.filter(({ ServiceID }) => ServiceID === ID);
      const count = own.length;
      const isOld = (task: Task) => task.Spec.ForceUpdate !== Spec.TaskTemplate.ForceUpdate;
      const isSurplus = count > (Spec.Mode?.Replicated?.Replicas ?? count);
      // The leader's next pass begins an update or a scaling. A canary's pause keeps both versions.
      if (UpdateStatus?.State !== 'paused' && (isSurplus || own.some(isOld))) {
        obstacles.push(`${Spec.Name} has tasks that its spec does not ask for`);
      }
      if (count < Math.max(ServiceStatus?.DesiredTasks ?? 0, 1)) {
        obstacles.push(`${Spec.Name} has only ${count} tasks`);
      }
    }
    return obstacles;
  }

  #desiredTasks(): Promise<readonly Task[]> {
    const filters = JSON.stringify({ 'desired-state': ['running'] });
    return this.#bed.call('GET', '/tasks', { query: { filters } });
  }

  async #agentObstacles(): Promise<string[]> {
    const { nodes } = this.#bed;
    const desired = await this.#desiredTasks();
    const obstacles: string[] = [];
    for (const { name, agent } of nodes) {
      const { cluster, gossip, tasks = [] } = await statusOf(agent);
      if (cluster?.connected !== true) obstacles.push(`${name} has no session`);
      const alive = gossip?.members.filter(({ state }) => state === 'alive').length;
      if (alive !== nodes.length) obstacles.push(`${name} sees ${alive} live members`);
      for (const { id, state } of tasks) {
        const isSurplus = state === 'running' && !desired.some(({ ID }) => ID === id);
        if (isSurplus) obstacles.push(`task ${id} still runs on ${name}`);
      }
    }
    return obstacles;
  }

  #globalSpec(Name: string, Command: readonly string[]): object {
    const Networks = this.#bed.plan.networks.map(({ name }) => ({ Target: name }));
    return {
      Name,
      Labels: { 'weft.runtime': 'process' },
      Mode: { Global: {} },
      TaskTemplate: { ContainerSpec: { Command, Env: IDENTITY }, Networks },
    };
  }

  #binds(): object[] {
    return this.#bed.programs.files.map((path) => ({ Type: 'bind', Source: path, Target: path }));
  }

  #statefulSpec(): object {
    const ContainerSpec = {
      Image: BUSYBOX_IMAGE,
      Command: [...this.#bed.programs.server, '1', '0'],
      Env: [...IDENTITY, 'VOLUME_FILE=/state/marks'],
      Mounts: [...this.#binds(), { Type: 'volume', Source: 'state', Target: '/state' }],
    };
    return {
      Name: STATEFUL,
      TaskTemplate: { ContainerSpec, Networks: [{ Target: 'fast' }] },
      UpdateConfig: UPDATE_CONFIG,
    };
  }

  #spec(service: ServicePlan): object {
    const { name, replicas, publishedPort: PublishedPort, backlog, listenDelayMs } = service;
    const isGuarded = name === GUARDED;
    const Command = [...this.#bed.programs.server, `${backlog}`, `${listenDelayMs}`];
    const gates = service.gate ? [this.gateRoute(service)] : [];
    const Labels = {
      'weft.balance': service.balance,
      // Keeps each stop short, although the clients of `tasks.SERVICE` never leave.
      'weft.proxy-delay': `${PLANNED_PROXY_DELAY_MS / 1_000}s`,
      ...(service.runtime === 'process' && { 'weft.runtime': 'process' }),
      ...(service.hostName && {
        'weft.http': [`${service.hostName}:${SERVER_PORT}`, ...gates].join(),
      }),
      ...(service.holds && { 'weft.hold': '60s' }),
      ...(service.hasAllowList && { 'weft.allow-from': `${CLIENTS},outside` }),
      ...(service.isMetered && {
        'weft.replicas': `${replicas}..10`,
        'weft.target-connections': '10000',
      }),
      // A flow within one node has no second node that could enforce a rule.
      ...(isGuarded && { 'weft.prefer': 'same-node' }),
    };
    const ContainerSpec = {
      Command: isGuarded ? [...Command, 'arrivals'] : Command,
      Env: IDENTITY,
      ...(service.runtime === 'container' && { Image: BUSYBOX_IMAGE, Mounts: this.#binds() }),
    };
    const Ports = (PublishedPort === undefined ? [] : ['tcp', 'udp']).map((Protocol) => ({
      Protocol,
      PublishedPort,
      TargetPort: SERVER_PORT,
    }));
    const Networks = service.network === undefined ? [] : [{ Target: service.network }];
    return {
      Name: name,
      Labels,
      Mode: replicas === 'global' ? { Global: {} } : { Replicated: { Replicas: replicas } },
      TaskTemplate: { ContainerSpec, Networks },
      UpdateConfig: UPDATE_CONFIG,
      EndpointSpec: { Ports },
    };
  }

  /** Returns the routes to a published port: at the floating address, and at each node. */
  #entrances({ name: service, family: wanted }: ServicePlan, port: number): Route[] {
    const { plan, nodes } = this.#bed;
    // The routers of the sites translate only IPv4.
    const family = hasSites(plan) ? 4 : wanted;
    const outer = { service, family, port };
    const published = nodes.map(({ name: node, host }): Route => {
      const address = family === 4 ? host.address : host.address6;
      return { ...outer, entrance: 'published', host: address, node };
    });
    const host = this.#bed.programs.floating[family];
    return host === undefined
      ? published
      : [{ ...outer, entrance: 'floating', host }, ...published];
  }

  async #writeFirstOrders(sources: Orders['sources']): Promise<void> {
    const { plan, manager } = this.#bed;
    const routes = { task: [] as Route[], outside: [] as Route[] };
    for (const one of plan.services) {
      const { name: service, network, family, holds, publishedPort, hostName, gate } = one;
      if (publishedPort !== undefined) routes.outside.push(...this.#entrances(one, publishedPort));
      if (hostName !== undefined)
        routes.outside.push(...this.#entrances(one, HTTP_PORT).map((to) => ({ ...to, hostName })));
      if (gate !== undefined) {
        const place = { gate, hostName: placeOf(gate, hostName!).hostName };
        routes.outside.push(...this.#entrances(one, HTTP_PORT).map((to) => ({ ...to, ...place })));
      }
      if (network === undefined) continue;
      const { vip, vip6 } = await vipOf({ manager: manager.agent }, service, network);
      const inner = { service, family, port: SERVER_PORT };
      routes.task.push({ ...inner, entrance: 'vip', host: family === 4 ? vip : vip6 });
      // The name of the tasks holds nothing, so a service with one task has gaps there.
      if (!holds) routes.task.push({ ...inner, entrance: 'task', host: `tasks.${service}` });
    }
    this.#order({
      phase: 'probing',
      gone: [],
      routes,
      // The autoscaler counts UDP flows too, for which a task has no sockets.
      tcpOnly: plan.services.filter(({ isMetered }) => isMetered).map(({ name }) => name),
      sources,
    });
  }
}
