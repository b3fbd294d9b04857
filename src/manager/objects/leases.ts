import { formatIp, parseIp } from '../../core/net/ip.ts';
import { IpamError } from '../../ipam/ipam-error.ts';
import { nodeRemoved } from '../../protocol/http/manager-error.ts';
import { LEASES_PER_NODE_MAX } from '../../protocol/messages/session-schemas.ts';
import { traitsOf } from '../../protocol/network-traits.ts';
import type {
  AddressRequest,
  AddressResponse,
  LeaseClaim,
} from '../../protocol/session-protocol.ts';
import type { StateView } from '../state/cluster-state.ts';
import { taskName } from '../state/lookup.ts';
import { indexOf } from '../state/record-indexes.ts';
import { nameKey } from '../state/record-keys.ts';
import type { LeaseRecord, NetworkRecord, NodeRecord } from '../state/records.ts';
import type { Draft } from '../state/state-writer.ts';
import { claimAddress, poolUsage, releaseAddresses } from './addresses.ts';
import { isSuccessorOf } from './node-absence.ts';

const LEASES_BY_NODE = indexOf('leases', ({ nodeId }) => [nodeId]);

/** Share of a network that nodes cannot lease in advance, kept for starting containers. */
const RESERVED_SHARE = 1 / 4;

/** Result of one request for an address lease: the leased addresses, or the reason for refusal. */
type ClaimOutcome = AddressResponse['claims'][number];

/**
 * Releases and grants leases at Unix time `nowMs`. A refusal does not affect the others.
 *
 * @throws {ManagerError} UNAUTHENTICATED if the node no longer belongs to the cluster
 */
export function applyAddressRequest(
  draft: Draft,
  nodeId: string,
  request: AddressRequest,
  nowMs: number,
): AddressResponse {
  const node = draft.find('nodes', nodeId);
  if (node === undefined || node.hasLeft === true) throw nodeRemoved();
  for (const leaseId of request.releases) {
    const lease = draft.find('leases', leaseId);
    if (lease?.nodeId === nodeId) release(draft, lease);
  }
  let held = [...draft.select(LEASES_BY_NODE, nodeId)].length;
  const claims = request.claims.map((claim): ClaimOutcome => {
    const known = draft.find('leases', claim.leaseId);
    if (known !== undefined) return repeat(draft, known, claim, { node, nowMs });
    if (held >= LEASES_PER_NODE_MAX) {
      return refuse(
        claim,
        `Cannot lease an address to node ${node.description.hostname}: it has ${held}, expected ${LEASES_PER_NODE_MAX} at most`,
      );
    }
    const outcome = grant(draft, node, claim, nowMs);
    if ('address' in outcome) held += 1;
    return outcome;
  });
  return { claims };
}

/** Releases a node's leases except the `kept` ones. Also works for a removed node. */
export function releaseLeases(
  draft: Draft,
  nodeId: string,
  kept: (leaseId: string) => boolean = () => false,
): void {
  for (const lease of [...draft.select(LEASES_BY_NODE, nodeId)]) {
    if (!kept(lease.id)) release(draft, lease);
  }
}

/** Describes a container that uses a lease on a network, as `container db on node beta`. */
export function containerOn(view: StateView, networkId: string): string | undefined {
  for (const lease of view.all('leases')) {
    if (lease.networkId === networkId && lease.container !== undefined) {
      return describeLease(view, lease);
    }
  }
  return undefined;
}

/** Checks whether a network has any address leases, including leases that no container uses yet. */
export function hasLeases(view: StateView, networkId: string): boolean {
  for (const lease of view.all('leases')) if (lease.networkId === networkId) return true;
  return false;
}

function release(draft: Draft, lease: LeaseRecord): void {
  releaseAddresses(draft, lease.networkId, lease.id);
  draft.drop('leases', lease.id);
}

/**
 * Returns the same addresses again. Updates the container's name, but never clears it. A host that
 * has joined again takes the lease over from its former node.
 */
function repeat(
  draft: Draft,
  lease: LeaseRecord,
  claim: LeaseClaim,
  { node, nowMs }: { readonly node: NodeRecord; readonly nowMs: number },
): ClaimOutcome {
  const { id: leaseId, address, address6, networkId } = lease;
  const isOwn = lease.nodeId === node.id;
  if (!isOwn && !isSuccessorOf(node, draft.find('nodes', lease.nodeId))) {
    return refuse(claim, `Cannot lease by id ${leaseId}: another node has it, expected a new one`);
  }
  const isSame =
    claim.networkId === networkId &&
    canonical(claim.address ?? address) === address &&
    canonical(claim.address6 ?? address6) === address6;
  if (!isSame) {
    const name = draft.find('networks', networkId)?.name ?? networkId;
    return refuse(
      claim,
      `Cannot lease by id ${leaseId}: it already holds ${address} of network ${name}, expected the same claim or a new id`,
    );
  }
  const { container = lease.container } = claim;
  if (container !== undefined && (!isOwn || container !== lease.container)) {
    draft.save('leases', { ...lease, nodeId: node.id, container, updatedAtMs: nowMs });
  }
  return { leaseId, address, ...(address6 === undefined ? {} : { address6 }) };
}

/** Normalizes an IP address to its stored form. Returns invalid text unchanged. */
function canonical(text: string | undefined): string | undefined {
  if (text === undefined) return undefined;
  try {
    return formatIp(parseIp(text));
  } catch (error) {
    if (error instanceof RangeError) return text;
    throw error;
  }
}

function grant(draft: Draft, node: NodeRecord, claim: LeaseClaim, nowMs: number): ClaimOutcome {
  const { leaseId, networkId, container } = claim;
  const network = draft.find('networks', networkId);
  if (network === undefined || network.isRemoved === true) {
    const name = network?.name ?? networkId;
    return refuse(claim, `Cannot lease an address of network ${name}: it has been removed`);
  }
  const isOfService = isNetworkOf(draft, claim.service, network);
  const barrier = isOfService ? undefined : attachRefusal(network);
  const reason = barrier ?? (isSpare(claim) ? scarcity(draft, network) : undefined);
  if (reason !== undefined) return refuse(claim, reason);
  const { address, address6 } = claim;
  try {
    const given = claimAddress(draft, networkId, {
      holder: leaseId,
      kind: 'lease',
      ...(address === undefined ? {} : { address }),
      ...(address6 === undefined ? {} : { address6 }),
    });
    draft.save('leases', {
      id: leaseId,
      createdAtMs: nowMs,
      updatedAtMs: nowMs,
      nodeId: node.id,
      networkId,
      ...given,
      ...(container === undefined ? {} : { container }),
    });
    return { leaseId, ...given };
  } catch (error) {
    if (!(error instanceof IpamError)) throw error;
    return refuse(claim, describeRefusal(draft, network, error));
  }
}

/** Checks whether a service uses a network, to which its containers may then attach. */
function isNetworkOf(draft: Draft, service: string | undefined, network: NetworkRecord): boolean {
  if (service === undefined || traitsOf(network).reserved) return false;
  const serviceId = draft.get(nameKey('services', service));
  if (serviceId === undefined) return false;
  return draft.find('services', serviceId)?.networkIds.includes(network.id) ?? false;
}

function refuse({ leaseId }: LeaseClaim, message: string): ClaimOutcome {
  return { leaseId, message };
}

/** Returns the reason why containers that weft did not start may not attach, if any. */
export function attachRefusal(network: NetworkRecord): string | undefined {
  const { name, spec } = network;
  const { reserved } = traitsOf(network);
  if (reserved) return `Cannot attach to network ${name}: ${reserved.reason}`;
  if (spec.Attachable === true) return undefined;
  return `Cannot attach to network ${name}: it is not manually attachable, expected one that was created with --attachable; allow it with "weft network update --attachable ${name}"`;
}

function isSpare({ container, address, address6 }: LeaseClaim): boolean {
  return container === undefined && address === undefined && address6 === undefined;
}

function scarcity(view: StateView, { id, name, subnet }: NetworkRecord): string | undefined {
  const { capacity, used } = poolUsage(view, id) ?? { capacity: 0, used: 0 };
  const free = capacity - used;
  if (free > capacity * RESERVED_SHARE) return undefined;
  return `Cannot lease an address of network ${name} in advance: ${free} of ${capacity} in ${subnet} are free`;
}

function describeRefusal(view: StateView, network: NetworkRecord, error: IpamError): string {
  const { detail } = error;
  const { name } = network;
  switch (detail.code) {
    case 'POOL_EXHAUSTED':
      return `Cannot allocate an address of network ${name}: all ${detail.capacity} in ${detail.subnet} are in use`;
    case 'ADDRESS_IN_USE':
      return `Cannot allocate ${detail.address} of network ${name}: ${describeHolder(view, detail.holder)} has it`;
    default:
      return `${error.message} (network ${name})`;
  }
}

/** Describes a `holder`, which is the kind and ID in an {@link IpamError}, for a message. */
function describeHolder(view: StateView, holder: string): string {
  const [, kind, id = ''] = /^(vip|task|node|lease) (\w+)$/.exec(holder) ?? [];
  const task = kind === 'task' ? view.find('tasks', id) : undefined;
  const service = kind === 'vip' ? view.find('services', id) : undefined;
  const lease = kind === 'lease' ? view.find('leases', id) : undefined;
  if (task !== undefined) return `task ${taskName(task)}${onNode(view, task.nodeId)}`;
  if (service !== undefined) return `service ${service.spec.Name}`;
  return lease === undefined ? holder : describeLease(view, lease);
}

function describeLease(view: StateView, { container, nodeId }: LeaseRecord): string {
  return `${container === undefined ? 'a spare lease' : `container ${container}`}${onNode(view, nodeId)}`;
}

function onNode(view: StateView, nodeId: string | undefined): string {
  if (nodeId === undefined) return '';
  return ` on node ${view.find('nodes', nodeId)?.description.hostname ?? nodeId}`;
}
