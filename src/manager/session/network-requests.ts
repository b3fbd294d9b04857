import * as z from 'zod';
import type { HostRoute } from '../../ipam/address-space.ts';
import { closedObject } from '../../protocol/http/closed-object.ts';
import { parseValue } from '../../protocol/http/request-body.ts';
import { MTU_OPTION, NETWORK_OPTIONS } from '../../protocol/options/network-options.ts';
import type { NetworkAssignment, NetworkRequest } from '../../protocol/session-protocol.ts';
import { joinNetwork } from '../objects/network-joins.ts';
import { type NetworkCreate, networkCreateSchema } from '../spec/network-spec.ts';
import type { ManagerContext } from '../state/manager-context.ts';
import { CLUSTER_KEY, nameKey } from '../state/record-keys.ts';
import { networkAssignment } from './assignments.ts';

const text = z.string('expected a string').max(256, 'expected 256 characters at most');

/**
 * Schema of the option names in a node's request. A network driver cannot warn its user, so an
 * unknown option is refused. A mistyped `encrypted` would otherwise go unnoticed.
 */
const optionNamesSchema = z.object({
  Options: closedObject(
    Object.fromEntries([...NETWORK_OPTIONS, MTU_OPTION].map((name) => [name, text.optional()])),
    NETWORK_OPTIONS,
  ),
});

/**
 * Finds or creates a node's network, with the rules of the Docker API. Concurrent requests for one
 * name get the same network. A new subnet must not overlap the routes of `readRoutes`.
 *
 * @throws {ManagerError} if it is missing, not attachable, different or cannot be created
 */
export async function answerNetworkRequest(
  { writer, clock, random }: ManagerContext,
  request: NetworkRequest,
  readRoutes: (() => Promise<readonly HostRoute[]>) | undefined,
): Promise<NetworkAssignment> {
  const hostRoutes = request.create === undefined ? [] : ((await readRoutes?.()) ?? []);
  const context = { random, nowMs: clock.epochMs(), hostRoutes };
  return await writer.write((draft) => {
    const exists = draft.get(nameKey('networks', request.name)) !== undefined;
    const spec = createRequestOf(exists ? withoutEmptyUnknownOptions(request) : request);
    const network = joinNetwork(draft, request.name, spec, context);
    return networkAssignment(network, draft.get(CLUSTER_KEY));
  });
}

/**
 * Drops unknown driver options with an empty value from a node's request for an existing network.
 * The node resends the options that its Docker Engine has stored, and rejecting them would keep
 * containers from starting.
 */
function withoutEmptyUnknownOptions({ name, create }: NetworkRequest): NetworkRequest {
  if (create === undefined) return { name };
  const kept = Object.entries(create.options).filter(
    ([option, value]) => value !== '' || NETWORK_OPTIONS.includes(option.toLowerCase()),
  );
  return { name, create: { ...create, options: Object.fromEntries(kept) } };
}

/** Converts a node's request to Docker's, if it creates a network. May throw MALFORMED. */
function createRequestOf({ name, create }: NetworkRequest): NetworkCreate | undefined {
  if (create === undefined) return undefined;
  const { subnet, gateway, ipRange, ipv6, subnet6, gateway6, internal, options, labels } = create;
  const ipv4Config = {
    Subnet: subnet,
    Gateway: gateway,
    IPRange: ipRange,
    ...auxiliaryAddressesOf(create.apart),
  };
  const ipv6Config = { Subnet: subnet6, Gateway: gateway6, ...auxiliaryAddressesOf(create.apart6) };
  const Config = [ipv4Config, ipv6Config].map(definedOf).filter((config) => !isEmpty(config));
  parseValue(optionNamesSchema, { Options: options });
  return parseValue(networkCreateSchema, {
    Name: name,
    Driver: 'weft',
    Attachable: true,
    EnableIPv6: ipv6,
    Internal: internal,
    IPAM: { Config },
    Options: options,
    Labels: labels,
  });
}

/**
 * Converts the addresses that a network must not allocate to Docker's `AuxiliaryAddresses`. Only
 * the node's Docker Engine knows their names, so each address serves as its own name.
 */
function auxiliaryAddressesOf(addresses: readonly string[] = []): object {
  if (addresses.length === 0) return {};
  return { AuxiliaryAddresses: Object.fromEntries(addresses.map((one) => [one, one])) };
}

function definedOf(fields: object): Record<string, unknown> {
  const entries = Object.entries(fields).flatMap(([name, value]) =>
    value === undefined ? [] : [[name, value] as const],
  );
  return Object.fromEntries(entries);
}

function isEmpty(fields: object): boolean {
  return Object.keys(fields).length === 0;
}
