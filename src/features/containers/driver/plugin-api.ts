import type { ZodType } from 'zod';
import type { Log } from '../../../core/capabilities.ts';
import { errorText } from '../../../core/coded-error.ts';
import { LeaseError } from '../../../protocol/leased-address.ts';
import { DriverError } from './driver-deps.ts';
import {
  type CreateEndpointRequest,
  type CreateNetworkRequest,
  createEndpointSchema,
  createNetworkSchema,
  type EndpointRequest,
  endpointIdSchema,
  type JoinRequest,
  joinSchema,
  networkIdSchema,
  poolIdSchema,
  type RequestAddressRequest,
  type RequestPoolRequest,
  releaseAddressSchema,
  requestAddressSchema,
  requestPoolSchema,
} from './plugin-requests.ts';

/** Response to `CreateEndpoint`, with the addresses that Docker left to the driver. */
export interface CreatedInterface {
  readonly AddressIPv6?: string;
  readonly MacAddress?: string;
}

/** Response to libnetwork's `Join` request, which attaches an endpoint to a container. */
export interface JoinedEndpoint {
  /** Name of the interface in the host's namespace. Docker moves it into the container. */
  readonly device: string;
  /** True if Docker must not give the container a default route through `docker_gwbridge`. */
  readonly isInternal: boolean;
  /** True if Docker must route IPv4 multicast to the interface, before the container starts. */
  readonly routesGroups?: true;
}

/** Response to libnetwork's IPAM request `RequestPool`. */
export interface GivenPool {
  readonly poolId: string;
  /** Subnet in CIDR notation. {@link gateway} uses the same notation. */
  readonly pool: string;
  /** If undefined, Docker requests the gateway separately, with the user's `--gateway`, if any. */
  readonly gateway?: string;
}

/** Network and IPAM driver of a node. Methods throw {@link DriverError} to refuse a request. */
export interface EngineNetworkDriver {
  createNetwork(request: CreateNetworkRequest): Promise<void>;
  deleteNetwork(networkId: string): Promise<void>;
  createEndpoint(request: CreateEndpointRequest): Promise<CreatedInterface>;
  deleteEndpoint(request: EndpointRequest): Promise<void>;
  endpointInfo(request: EndpointRequest): Readonly<Record<string, string>>;
  join(request: JoinRequest): Promise<JoinedEndpoint>;
  leave(request: EndpointRequest): Promise<void>;
  requestPool(request: RequestPoolRequest): Promise<GivenPool>;
  releasePool(poolId: string): Promise<void>;
  /** Allocates an address and returns the address with its prefix length. */
  requestAddress(request: RequestAddressRequest): Promise<string>;
  releaseAddress(poolId: string, address: string): Promise<void>;
}

export interface PluginApiDeps {
  readonly log: Log;
  /** Returns the Docker network driver, or undefined while this host is in no cluster. */
  readonly driver: () => EngineNetworkDriver | undefined;
}

/** Name of the driver's only address space. The cluster allocates for all networks. */
export const ADDRESS_SPACE = 'weft';

/** Media type of the plugin protocol (docker `pkg/plugins/transport`). */
const CONTENT_TYPE = 'application/vnd.docker.plugins.v1.2+json';
/** Maximum length of a request body. libnetwork's requests hold only a few short options. */
const BODY_CHARS_MAX = 1024 * 1024;
const NO_CLUSTER =
  'this host is in no weft cluster: make one with weft init, or take it into one with weft join';

/** Message for a request that Docker retried without its body, as after an agent restart. */
const REPEATED =
  'the connection to weft broke off, and the engine repeats its request without content: try again';

type Handle = (body: unknown) => Promise<object> | object;

/**
 * Returns a fetch handler for libnetwork's remote network and IPAM driver APIs (libnetwork
 * `docs/remote.md`, `docs/ipam.md`). A refusal carries a message that the engine shows to its user.
 */
export function pluginApi(deps: PluginApiDeps): (request: Request) => Promise<Response> {
  const handles = handlesOf(deps);
  return async (request) => {
    const name = new URL(request.url).pathname.slice(1);
    const handle = handles.get(name);
    if (handle === undefined) return jsonResponse(refusal(`weft has no ${name}`), 404);
    const body = await request.text();
    if (body.length > BODY_CHARS_MAX) return jsonResponse(refusal('the request is too long'), 413);
    try {
      return jsonResponse(await handle(body.trim() === '' ? {} : JSON.parse(body)));
    } catch (error) {
      if (error instanceof SyntaxError)
        return jsonResponse(refusal('the request holds no JSON'), 400);
      const Err = errorMessage(error, body);
      if ([DriverError, LeaseError, RangeError].some((kind) => error instanceof kind))
        deps.log.info({ request: name, Err }, 'refused a request of the engine');
      else deps.log.error({ request: name, error: Err }, 'request of the engine failed');
      return jsonResponse(refusal(Err));
    }
  };
}

function handlesOf({ driver }: PluginApiDeps): ReadonlyMap<string, Handle> {
  const requireDriver = (): EngineNetworkDriver => {
    const found = driver();
    if (found === undefined) throw new DriverError(NO_CLUSTER);
    return found;
  };
  const nothing = (): object => ({});
  return new Map<string, Handle>([
    ['Plugin.Activate', () => ({ Implements: ['NetworkDriver', 'IpamDriver'] })],
    // Docker must treat each network as local to its host. weft connects them across hosts.
    ['NetworkDriver.GetCapabilities', () => ({ Scope: 'local', ConnectivityScope: 'global' })],
    ['NetworkDriver.AllocateNetwork', () => ({ Options: {} })],
    ['NetworkDriver.FreeNetwork', nothing],
    ['NetworkDriver.DiscoverNew', nothing],
    ['NetworkDriver.DiscoverDelete', nothing],
    ['NetworkDriver.ProgramExternalConnectivity', nothing],
    ['NetworkDriver.RevokeExternalConnectivity', nothing],
    ...networkHandles(requireDriver, driver),
    ...addressHandles(requireDriver, driver),
  ]);
}

/**
 * Returns the handlers of the network driver API. Removals succeed even outside a cluster, so that
 * the engine can finish its cleanup.
 */
function networkHandles(
  requireDriver: () => EngineNetworkDriver,
  driver: PluginApiDeps['driver'],
): readonly [string, Handle][] {
  return [
    [
      'NetworkDriver.CreateNetwork',
      on(createNetworkSchema, async (request) => {
        await requireDriver().createNetwork(request);
        return {};
      }),
    ],
    [
      'NetworkDriver.DeleteNetwork',
      on(networkIdSchema, async ({ NetworkID }) => {
        await driver()?.deleteNetwork(NetworkID);
        return {};
      }),
    ],
    [
      'NetworkDriver.CreateEndpoint',
      on(createEndpointSchema, async (request) => ({
        Interface: await requireDriver().createEndpoint(request),
      })),
    ],
    [
      'NetworkDriver.DeleteEndpoint',
      on(endpointIdSchema, async (request) => {
        await driver()?.deleteEndpoint(request);
        return {};
      }),
    ],
    [
      'NetworkDriver.EndpointOperInfo',
      on(endpointIdSchema, (request) => ({ Value: driver()?.endpointInfo(request) ?? {} })),
    ],
    [
      'NetworkDriver.Join',
      on(joinSchema, async (request) => {
        const { device, isInternal, routesGroups } = await requireDriver().join(request);
        return {
          InterfaceName: { SrcName: device, DstPrefix: 'eth' },
          DisableGatewayService: isInternal,
          // Route type 1 is a route without a next hop.
          ...(routesGroups && { StaticRoutes: [{ Destination: '224.0.0.0/4', RouteType: 1 }] }),
        };
      }),
    ],
    [
      'NetworkDriver.Leave',
      on(endpointIdSchema, async (request) => {
        await driver()?.leave(request);
        return {};
      }),
    ],
  ];
}

function addressHandles(
  requireDriver: () => EngineNetworkDriver,
  driver: PluginApiDeps['driver'],
): readonly [string, Handle][] {
  return [
    // The MAC in each address request lets the driver pair an endpoint's IPv4 and IPv6 addresses.
    ['IpamDriver.GetCapabilities', () => ({ RequiresMACAddress: true })],
    [
      'IpamDriver.GetDefaultAddressSpaces',
      () => ({ LocalDefaultAddressSpace: ADDRESS_SPACE, GlobalDefaultAddressSpace: ADDRESS_SPACE }),
    ],
    [
      'IpamDriver.RequestPool',
      on(requestPoolSchema, async (request) => {
        const { poolId, pool, gateway } = await requireDriver().requestPool(request);
        const Data = gateway === undefined ? {} : { 'com.docker.network.gateway': gateway };
        return { PoolID: poolId, Pool: pool, Data };
      }),
    ],
    [
      'IpamDriver.ReleasePool',
      on(poolIdSchema, async ({ PoolID }) => {
        await driver()?.releasePool(PoolID);
        return {};
      }),
    ],
    [
      'IpamDriver.RequestAddress',
      on(requestAddressSchema, async (request) => ({
        Address: await requireDriver().requestAddress(request),
        Data: {},
      })),
    ],
    [
      'IpamDriver.ReleaseAddress',
      on(releaseAddressSchema, async ({ PoolID, Address }) => {
        await driver()?.releaseAddress(PoolID, Address);
        return {};
      }),
    ],
  ];
}

function on<Body>(schema: ZodType<Body>, handle: (body: Body) => Promise<object> | object): Handle {
  return (body) => {
    const parsed = schema.safeParse(body);
    if (parsed.success) return handle(parsed.data);
    const [issue] = parsed.error.issues;
    const where = issue?.path.join('.') || 'the body';
    throw new DriverError(`Cannot read the request: ${where}: ${issue?.message}`);
  };
}

/** Returns the message for Docker. An empty body means a retry: see {@link jsonResponse}. */
function errorMessage(error: unknown, body: string): string {
  if (error instanceof DriverError && body === '') return `${REPEATED} (${error.message})`;
  return errorText(error);
}

/**
 * Builds an error body. Network drivers use the field `Err`, and IPAM drivers use `Error`
 * (libnetwork `drivers/remote/api`, `ipams/remote/api`).
 */
function refusal(message: string): object {
  return { Err: message, Error: message };
}

/**
 * Builds a JSON response that closes the connection, so that the engine cannot reuse the
 * connection. If a reused connection closes during a request, the engine retries without the body
 * (moby issue 39331).
 */
function jsonResponse(body: object, status = 200): Response {
  const headers = { 'content-type': CONTENT_TYPE, connection: 'close' };
  return new Response(JSON.stringify(body), { status, headers });
}
