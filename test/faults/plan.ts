// Draws the cluster, the services and the steps of a fault run from a seed.
import { HTTP_PROXY_NAME } from '../../src/protocol/options/http-routes.ts';
import { seededRandom } from '../support/manager/manager-lab.ts';
import { GATES, type Gate, isOpen, PROTECTIONS, type Protection } from './gates.ts';

/** Name of the host that is no node, and whose client uses published ports and floating addresses. */
export const OUTSIDE = 'outside';
/** Name of the service whose rules change during a run. */
export const GUARDED = 'guarded';
/** Name of the global service whose tasks use VIPs and task addresses. */
export const CLIENTS = 'client';
/** Name of the service with a local volume, which every cluster with engines has. */
export const STATEFUL = 'stateful';
/** Name of the service without a network, which only the HTTP proxy reaches. */
export const BARE = 'bare';
/** Backlog that a burst of connections overflows. */
export const SMALL_BACKLOG = 5;
/** Interval between the messages of a long connection on real hosts. */
export const TICK_MS = 200;

export interface NodePlan {
  readonly name: string;
  readonly isManager: boolean;
  readonly hasEngine: boolean;
  /** Number of the node's site, from 1. Absent in a run on one link. */
  readonly site?: number;
}

export interface NetworkPlan {
  readonly name: 'fast' | 'userspace' | 'encrypted';
  readonly hasIpv6: boolean;
}

export interface ServicePlan {
  readonly name: string;
  readonly network: NetworkPlan['name'] | undefined;
  /** IP version that the clients use. */
  readonly family: 4 | 6;
  readonly runtime: 'process' | 'container';
  readonly replicas: number | 'global';
  readonly balance: 'maglev' | 'least-connections' | 'client';
  /** True if SYNs wait while the service has no task. */
  readonly holds: boolean;
  /** True if the autoscaler counts the connections. The count never suffices for another task. */
  readonly isMetered: boolean;
  /** True if an allow list names the clients. */
  readonly hasAllowList: boolean;
  readonly publishedPort: number | undefined;
  /** Host name of the service's HTTP route. */
  readonly hostName?: string;
  /** Kind of a second route, which is open until a step protects it. */
  readonly gate?: Gate;
  readonly backlog: number;
  /** Time between the start of a task and its `listen`. */
  readonly listenDelayMs: number;
}

/** Means of closing {@link GUARDED}: a rule against the client tasks, or a restriction of its port. */
export type Barrier = 'rule' | 'restriction';

/** Modes of a cluster across sites. Neither allows plaintext between the routers. */
const ENCRYPTIONS = ['all', 'between-sites'] as const;
export type Encryption = (typeof ENCRYPTIONS)[number];

const ORDERS = ['start-first', 'stop-first'] as const;

/** Planned change, as an operator makes it. */
export type Operation =
  | { readonly kind: 'update'; readonly service: string; readonly order: (typeof ORDERS)[number] }
  | { readonly kind: 'canary'; readonly service: string; readonly isPromoted: boolean }
  | { readonly kind: 'scale'; readonly service: string; readonly replicas: number }
  | { readonly kind: 'drain' | 'reboot' | 'restart' | 'upgrade'; readonly node: string }
  | { readonly kind: 'backup' }
  // The service `owner` gets a prefix of the host name of {@link BARE}, and loses it again.
  | { readonly kind: 'route'; readonly owner: string }
  // `weft http enable` gives the proxy of an upgraded cluster the current configuration.
  | { readonly kind: 'enable' }
  | {
      readonly kind: 'protect';
      readonly owner: string;
      readonly protection: Protection;
      /** Present if an update of the proxy begins just before the command. */
      readonly updatesProxy?: true;
    }
  | { readonly kind: 'encryption'; readonly mode: Encryption }
  | { readonly kind: 'forbid' | 'permit'; readonly barrier: Barrier };

export const FAULT_KINDS = [
  'sigterm',
  'sigkill',
  'sigstop',
  'slow-start',
  'lost-leader',
  'lost-quorum',
  'task-crash',
  'partition',
  'lost-replies',
  'full-run-directory',
  'power-cut',
  'vpn',
  'no-forwarding',
] as const;

/** Faults of one node, which can accompany an update or each other. */
const COMBINED_KINDS = ['sigterm', 'sigkill', 'sigstop', 'partition', 'power-cut'] as const;

/** Faults of the router of a host's site. */
export const ROUTER_FAULT_KINDS = ['cut-uplink', 'lost-conntrack'] as const;

/** Faults that endanger data. They share a deck with reboots, so that short runs meet them too. */
export const DISASTER_KINDS = [
  'restore',
  'lost-state',
  'removal',
  'hung-engine',
  'clock-step',
] as const;

export interface Fault {
  readonly kind: (typeof FAULT_KINDS | typeof ROUTER_FAULT_KINDS | typeof DISASTER_KINDS)[number];
  /** Host that suffers the fault. The leader and the volume's node are looked up when it begins. */
  readonly node: string;
  readonly durationMs: number;
}

/** Operation, faults, or both. The cluster settles after each step. */
export interface Step {
  readonly operation?: Operation;
  /** Faults that begin together, on different nodes. */
  readonly faults?: readonly Fault[];
  /** True if the operation begins during the faults. Otherwise they follow its command. */
  readonly isFaultFirst?: boolean;
  /** Time without a change after the cluster has settled. */
  readonly calmMs: number;
}

export interface Plan {
  readonly seed: number;
  readonly seconds: number;
  readonly nodes: readonly NodePlan[];
  /** True if the agents start as the last release. The first steps then upgrade them. */
  readonly startsOld: boolean;
  /** First mode of encryption. Present only in a run across sites. */
  readonly encryption?: Encryption;
  /** Present if the hosts are simulated. */
  readonly isSimulated?: true;
  readonly networks: readonly NetworkPlan[];
  readonly services: readonly ServicePlan[];
  readonly steps: readonly Step[];
}

/** Share of the runs that have operations, but no fault. */
const FAULTLESS_SHARE = 0.1;
/** Share of the steps that follow a change of the HTTP proxy, of a route or of {@link BARE}. */
const HTTP_STEP_SHARE = 0.25;
/** Share of the steps that follow a change of a protection. */
const GATE_STEP_SHARE = 0.4;
/** Number of other steps from one disaster to the next. */
const STEPS_PER_DISASTER = 2;
/** Usual duration of each operation, until the cluster has settled. */
const OPERATION_MS: Readonly<Record<Operation['kind'], number>> = {
  update: 14_000,
  canary: 16_000,
  scale: 4_000,
  drain: 12_000,
  reboot: 16_000,
  backup: 1_000,
  restart: 3_000,
  upgrade: 3_000,
  route: 2_000,
  enable: 14_000,
  protect: 2_000,
  encryption: 5_000,
  forbid: 2_000,
  permit: 2_000,
};
/** Usual time that the cluster needs to settle after a fault. */
const SETTLING_MS = 3_000;
/** Site of each node. Each site has one manager. */
const SITES = [1, 2, 3, 2, 1];
const STATEFUL_UPDATE: Step = {
  operation: { kind: 'update', service: STATEFUL, order: 'stop-first' },
  calmMs: 2_000,
};

/** Source of the choices of one seed. */
class Dice {
  readonly #next: () => number;

  constructor(seed: number) {
    this.#next = seededRandom(seed).next;
  }

  chance(share: number): boolean {
    return this.#next() < share;
  }

  /** Returns an integer from `min` to `max`, both included. */
  between(min: number, max: number): number {
    return min + Math.floor(this.#next() * (max - min + 1));
  }

  pick<Item>(items: readonly Item[]): Item {
    return items[this.between(0, items.length - 1)]!;
  }

  shuffle<Item>(items: readonly Item[]): Item[] {
    const rest = [...items];
    return items.flatMap(() => rest.splice(this.between(0, rest.length - 1), 1));
  }
}

/**
 * Draws a plan whose steps usually take `seconds`, plus those of the gates. A longer plan begins like
 * a shorter one.
 */
export function drawPlan(
  seed: number,
  seconds: number,
  isAcrossSites = false,
  managersMax = 3,
): Plan {
  const dice = new Dice(seed);
  const managers = isAcrossSites ? 3 : Math.min(dice.pick([1, 3]), managersMax);
  const count = dice.between(isAcrossSites ? 4 : 3, 5);
  const engines = dice.chance(1 / 3) ? 2 : 0;
  const nodes = Array.from({ length: count }, (_, index) => ({
    name: `host${index + 1}`,
    isManager: index < managers,
    hasEngine: index >= count - engines,
    ...(isAcrossSites && { site: SITES[index]! }),
  }));
  const startsOld = !isAcrossSites && dice.chance(1 / 4);
  const encryption = isAcrossSites ? dice.pick(ENCRYPTIONS) : undefined;
  const networks = (['fast', 'userspace', 'encrypted'] as const).map((name) => ({
    name,
    hasIpv6: dice.chance(1 / 2),
  }));
  const unrouted = drawServices(dice, networks, engines > 0);
  const httpDice = new Dice(~seed);
  const gateDice = new Dice(~seed << 8);
  const services = withGates(gateDice, withRoutes(httpDice, unrouted));
  const steps: Step[] = startsOld
    ? nodes.map(({ name }) => ({ operation: { kind: 'upgrade', node: name }, calmMs: 2_000 }))
    : [];
  const hasFaults = !dice.chance(FAULTLESS_SHARE);
  const disasters = drawDisasters(new Dice(-seed << 8), nodes);
  const gateSteps = drawGateSteps(gateDice, nodes, services, hasFaults);
  if (startsOld) steps.push({ operation: { kind: 'enable' }, calmMs: 0 });
  steps.push(...gateSteps.next().value);
  const isFull = () =>
    steps.reduce((sum, one) => sum + (isOfGate(one) ? 0 : usualMs(one)), 0) >= seconds * 1_000;
  let turn = 0;
  for (const step of drawSteps(dice, nodes, unrouted, encryption, hasFaults)) {
    if (hasFaults && !isFull() && turn++ % STEPS_PER_DISASTER === 0)
      steps.push(...disasters.next().value);
    if (isFull()) break;
    if (gateDice.chance(GATE_STEP_SHARE)) steps.push(...gateSteps.next().value);
    if (httpDice.chance(HTTP_STEP_SHARE)) steps.push(drawHttpStep(httpDice, services));
    steps.push(step);
    if (engines > 0 && step.operation?.kind === 'update') steps.push(STATEFUL_UPDATE);
  }
  const plan = { seed, seconds, nodes, startsOld, networks, services, steps };
  return { ...plan, ...(encryption && { encryption }) };
}

export function hasSites({ encryption }: Plan): boolean {
  return encryption !== undefined;
}

/** A floating address cannot move between sites, and needs a real kernel. */
export function hasFloating(plan: Plan): boolean {
  return !hasSites(plan) && plan.isSimulated !== true;
}

export function hasVolume({ nodes }: Plan): boolean {
  return nodes.some(({ hasEngine }) => hasEngine);
}

export function drains(operation: Operation, node: string): boolean {
  return (operation.kind === 'drain' || operation.kind === 'reboot') && operation.node === node;
}

export function isOfGate({ operation }: Step): boolean {
  return operation?.kind === 'protect' || operation?.kind === 'enable';
}

export function usualMs({ operation, faults = [], calmMs }: Step): number {
  const operationMs = operation === undefined ? 0 : OPERATION_MS[operation.kind];
  return Math.max(operationMs, ...faults.map((one) => one.durationMs + SETTLING_MS)) + calmMs;
}

function drawServices(
  dice: Dice,
  networks: readonly NetworkPlan[],
  hasEngines: boolean,
): ServicePlan[] {
  let port = 8000;
  const draw = (name: string, network: NetworkPlan, fixed: Partial<ServicePlan>): ServicePlan => ({
    name,
    network: network.name,
    family: network.hasIpv6 && dice.chance(2 / 3) ? 6 : 4,
    runtime: 'process',
    replicas: dice.between(2, 3),
    balance: 'maglev',
    holds: false,
    isMetered: false,
    hasAllowList: dice.chance(1 / 2),
    publishedPort: dice.chance(1 / 2) ? ++port : undefined,
    backlog: dice.pick([SMALL_BACKLOG, 128]),
    listenDelayMs: dice.pick([0, 2_000]),
    ...fixed,
  });
  const [first, second, third] = dice.shuffle(networks) as [NetworkPlan, NetworkPlan, NetworkPlan];
  return [
    draw('hashed', first, { runtime: hasEngines ? 'container' : 'process' }),
    draw('metered', second, { balance: 'least-connections', isMetered: true }),
    draw('sticky', third, { balance: 'client' }),
    draw('holding', dice.pick(networks), { replicas: 1, holds: true }),
    // Only the fast path forwards for an agent that is away, and so can outlive a new rule.
    draw(GUARDED, networks[0]!, { replicas: 'global', hasAllowList: false, publishedPort: 8000 }),
  ];
}

/** Adds {@link BARE}, and gives it and some other services an HTTP route. */
function withRoutes(dice: Dice, services: readonly ServicePlan[]): ServicePlan[] {
  const bare: ServicePlan = {
    ...services[0]!,
    name: BARE,
    network: undefined,
    family: dice.pick([4, 6] as const),
    publishedPort: undefined,
  };
  // A route would lead around the restriction of the guarded service's port.
  const open = services.filter(({ name }) => name !== GUARDED);
  const routed = [bare, ...dice.shuffle(open).slice(0, 2)];
  return [...services, bare].map((service) =>
    routed.includes(service) ? { ...service, hostName: `${service.name}.test` } : service,
  );
}

/** Gives one routed service each kind of gate. */
function withGates(dice: Dice, services: readonly ServicePlan[]): ServicePlan[] {
  const routed = dice.shuffle(services.filter(({ hostName }) => hostName !== undefined));
  return services.map((service) => {
    const gate = GATES[routed.indexOf(service)];
    return gate === undefined ? service : { ...service, gate };
  });
}

/** Protects all gates, and then changes one at a time: during a fault, or an update of the proxy. */
function* drawGateSteps(
  dice: Dice,
  nodes: readonly NodePlan[],
  services: readonly ServicePlan[],
  hasFaults: boolean,
): Generator<Step[], never> {
  const owners = services.filter(({ gate }) => gate !== undefined).map(({ name }) => name);
  const current = new Map(owners.map((owner) => [owner, PROTECTIONS.find(isOpen)!]));
  const change = (owner: string) => {
    const protection = dice.pick(PROTECTIONS.filter((one) => one !== current.get(owner)));
    current.set(owner, protection);
    return { kind: 'protect', owner, protection } as const;
  };
  const calmMs = 2_000;
  yield owners.map((owner) => ({ operation: change(owner), calmMs }));
  for (;;) {
    const operation = change(owners.find((one) => isOpen(current.get(one)!)) ?? dice.pick(owners));
    if (hasFaults && dice.chance(3 / 4)) {
      // The first node takes the command, and so fails only as the leader.
      const node = dice.pick(nodes.slice(1)).name;
      const faults = [drawFault(dice, dice.pick(['lost-leader', ...COMBINED_KINDS]), node)];
      yield [{ operation, faults, isFaultFirst: dice.chance(3 / 4), calmMs }];
    } else {
      yield [{ operation: { ...operation, updatesProxy: true }, calmMs }];
    }
  }
}

function drawHttpStep(dice: Dice, services: readonly ServicePlan[]): Step {
  const owners = services.filter(({ name, hostName }) => hostName !== undefined && name !== BARE);
  const operation = dice.pick<Operation>([
    { kind: 'update', service: HTTP_PROXY_NAME, order: 'start-first' },
    { kind: 'update', service: BARE, order: dice.pick(ORDERS) },
    { kind: 'route', owner: dice.pick(owners).name },
  ]);
  return { operation, calmMs: 2_000 };
}

/** Deals the kinds of steps from a shuffled deck, so that a run repeats a kind as late as possible. */
function* drawSteps(
  dice: Dice,
  nodes: readonly NodePlan[],
  services: readonly ServicePlan[],
  firstMode: Encryption | undefined,
  hasFaults: boolean,
): Generator<Step> {
  const operations = ['update', 'canary', 'scale', 'drain', 'restart', 'rule', 'rule'] as const;
  const ofSites = ['encryption', ...(hasFaults ? ROUTER_FAULT_KINDS : [])] as const;
  // A run deals only about half of the deck, so the cards of the sites count twice.
  const deck = [
    ...operations,
    ...(hasFaults ? ([...FAULT_KINDS, 'disturbed-update', 'two-faults'] as const) : []),
    ...(firstMode === undefined ? [] : [...ofSites, ...ofSites]),
  ];
  let mode = firstMode;
  const anyNode = () => dice.pick(nodes).name;
  const nameOf = (test: (service: ServicePlan) => boolean) =>
    dice.pick(services.filter((service) => service.name !== GUARDED && test(service))).name;
  for (;;) {
    for (const card of dice.shuffle(deck)) {
      const calmMs = dice.between(2_000, 6_000);
      if (card === 'update' || card === 'disturbed-update') {
        const order = dice.pick(ORDERS);
        const operation = { kind: 'update', service: nameOf(() => true), order } as const;
        const faults = [drawFault(dice, dice.pick(['lost-leader', ...COMBINED_KINDS]), anyNode())];
        yield { operation, ...(card === 'disturbed-update' && { faults }), calmMs };
      } else if (card === 'canary') {
        const service = nameOf(({ holds }) => !holds);
        yield { operation: { kind: card, service, isPromoted: dice.chance(1 / 2) }, calmMs };
      } else if (card === 'scale') {
        const service = nameOf(({ holds, isMetered }) => !holds && !isMetered);
        yield { operation: { kind: card, service, replicas: dice.between(2, 5) }, calmMs };
      } else if (card === 'drain' || card === 'restart') {
        yield { operation: { kind: card, node: anyNode() }, calmMs };
      } else if (card === 'encryption') {
        mode = mode === 'all' ? 'between-sites' : 'all';
        yield { operation: { kind: card, mode }, calmMs };
      } else if (card === 'rule') {
        const barrier = dice.chance(3 / 4) ? 'rule' : 'restriction';
        // The first node takes the command, and so must stay.
        const away = drawFault(
          dice,
          dice.pick(['sigstop', 'sigkill']),
          dice.pick(nodes.slice(1)).name,
        );
        const beside = hasFaults && { faults: [away], isFaultFirst: dice.chance(3 / 4) };
        yield { operation: { kind: 'forbid', barrier }, ...beside, calmMs: 2_000 };
        yield { operation: { kind: 'permit', barrier }, calmMs };
      } else {
        yield { faults: drawFaults(dice, card, nodes), calmMs };
      }
    }
  }
}

/** Deals the reboots and disasters that a cluster can have, each with the steps that prepare it. */
function* drawDisasters(dice: Dice, nodes: readonly NodePlan[]): Generator<Step[], never> {
  const engines = nodes.filter(({ hasEngine }) => hasEngine);
  const onLink = nodes.filter(({ site }) => site === undefined);
  const workers = onLink.filter(({ isManager }) => !isManager);
  const victims = {
    reboot: nodes,
    restore: onLink.slice(0, 1),
    'lost-state': workers,
    removal: workers,
    'hung-engine': engines,
    'clock-step': nodes,
  };
  const calmMs = 2_000;
  for (;;) {
    // Only some clusters have an engine or a worker, so those cards come first.
    const deck = [
      ...dice.shuffle(['hung-engine', 'lost-state', 'removal'] as const),
      ...dice.shuffle(['reboot', 'restore', 'clock-step'] as const),
    ];
    for (const card of deck.filter((one) => victims[one].length > 0)) {
      const node = dice.pick(victims[card]).name;
      if (card === 'reboot') {
        yield [{ operation: { kind: card, node }, calmMs }];
        continue;
      }
      const step = { faults: [drawFault(dice, card, node)], calmMs };
      if (card === 'restore') {
        // The update starts a writer that the backup lacks.
        const update = engines.length > 0 ? [STATEFUL_UPDATE] : [];
        yield [{ operation: { kind: 'backup' }, calmMs: 0 }, ...update, step];
      } else {
        yield [card === 'hung-engine' ? { ...STATEFUL_UPDATE, ...step, isFaultFirst: true } : step];
      }
    }
  }
}

function drawFaults(
  dice: Dice,
  card: Fault['kind'] | 'two-faults',
  nodes: readonly NodePlan[],
): Fault[] {
  if (card === 'two-faults') {
    const kinds = dice.shuffle(COMBINED_KINDS);
    const pair = dice.shuffle(nodes).slice(0, 2);
    return pair.map(({ name }, index) => drawFault(dice, kinds[index]!, name));
  }
  const fault = drawFault(dice, card, dice.pick(nodes).name);
  if (card !== 'lost-quorum') return [fault];
  const majority = dice.shuffle(nodes.filter(({ isManager }) => isManager)).slice(0, 2);
  return majority.map(({ name }) => ({ ...fault, node: name }));
}

function drawFault(dice: Dice, kind: Fault['kind'], node: string): Fault {
  const durationMs = dice.chance(1 / 2) ? dice.between(1_000, 4_000) : dice.between(4_000, 25_000);
  return {
    kind,
    node: kind === 'lost-replies' ? OUTSIDE : node,
    durationMs: kind === 'task-crash' ? 0 : durationMs,
  };
}
