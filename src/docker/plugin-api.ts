import type { ZodType } from 'zod';
import type { Log } from '../core/capabilities.ts';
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

/** Answer to `CreateEndpoint`: what the request left open. */
export interface CreatedInterface {
  readonly AddressIPv6?: string;
  readonly MacAddress?: string;
}

/** Answer to `Join`. */
export interface JoinedEndpoint {
  /** In the engine's own namespace, from where it moves it. */
  readonly device: string;
  /** Whether the engine is to give the container no way out of its own. */
  readonly isInternal: boolean;
}

/** Answer to `RequestPool`. */
export interface GivenPool {
  readonly poolId: string;
  /** `a.b.c.d/n`, as is {@link gateway}. */
  readonly pool: string;
  /** Undefined: the engine asks for one that its user gave. */
  readonly gateway?: string;
}

/** What a host in a cluster does for its engine. Methods throw {@link DriverError} with a refusal. */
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
  /** @returns with the length of its prefix */
  requestAddress(request: RequestAddressRequest): Promise<string>;
  releaseAddress(poolId: string, address: string): Promise<void>;
}

/** What {@link pluginApi} works with. */
export interface PluginApiDeps {
  readonly log: Log;
  /** Undefined while this host is in no cluster. */
  readonly driver: () => EngineNetworkDriver | undefined;
}

/** The one address space: addresses of all networks are the cluster's to give. */
export const ADDRESS_SPACE = 'weft';

/** docker `pkg/plugins/transport`. */
const CONTENT_TYPE = 'application/vnd.docker.plugins.v1.2+json';
/** Far beyond what libnetwork writes: options of a network are a few texts. */
const BODY_CHARS_MAX = 1024 * 1024;
const NO_CLUSTER =
  'this host is in no weft cluster: make one with weft init, or take it into one with weft join';

/** The agent was restarted meanwhile, say. */
const REPEATED =
  'the connection to weft broke off, and the engine repeats its request without content: try again';

type Handle = (body: unknown) => Promise<object> | object;

/**
 * libnetwork's remote drivers for networks and for addresses (libnetwork `docs/remote.md`, `docs/ipam.md`), as
 * a fetch handler. What is refused is answered with a sentence that the engine shows.
 */
export function pluginApi(deps: PluginApiDeps): (request: Request) => Promise<Response> {
  const handles = handlesOf(deps);
  return async (request) => {
    const name = new URL(request.url).pathname.slice(1);
    const handle = handles.get(name);
    if (handle === undefined) return answer(refusal(`weft has no ${name}`), 404);
    const body = await request.text();
    if (body.length > BODY_CHARS_MAX) return answer(refusal('the request is too long'), 413);
    try {
      return answer(await handle(body.trim() === '' ? {} : JSON.parse(body)));
    } catch (error) {
      if (error instanceof SyntaxError) return answer(refusal('the request holds no JSON'), 400);
      const Err = wordsOf(error, body);
      if (error instanceof DriverError || error instanceof RangeError)
        deps.log.info({ request: name, Err }, 'engine was refused');
      else deps.log.error({ request: name, error: Err }, 'request of the engine failed');
      return answer(refusal(Err));
    }
  };
}

function handlesOf({ driver }: PluginApiDeps): ReadonlyMap<string, Handle> {
  const must = (): EngineNetworkDriver => {
    const found = driver();
    if (found === undefined) throw new DriverError(NO_CLUSTER);
    return found;
  };
  const nothing = (): object => ({});
  return new Map<string, Handle>([
    ['Plugin.Activate', () => ({ Implements: ['NetworkDriver', 'IpamDriver'] })],
    // Networks are of one engine each: what is the same everywhere is the cluster's network behind them.
    ['NetworkDriver.GetCapabilities', () => ({ Scope: 'local', ConnectivityScope: 'global' })],
    ['NetworkDriver.AllocateNetwork', () => ({ Options: {} })],
    ['NetworkDriver.FreeNetwork', nothing],
    ['NetworkDriver.DiscoverNew', nothing],
    ['NetworkDriver.DiscoverDelete', nothing],
    ['NetworkDriver.ProgramExternalConnectivity', nothing],
    ['NetworkDriver.RevokeExternalConnectivity', nothing],
    ...networkHandles(must, driver),
    ...addressHandles(must, driver),
  ]);
}

/** What removes something succeeds in no cluster, too: there is nothing, and the engine can go on. */
function networkHandles(
  must: () => EngineNetworkDriver,
  driver: PluginApiDeps['driver'],
): readonly [string, Handle][] {
  return [
    [
      'NetworkDriver.CreateNetwork',
      on(createNetworkSchema, async (request) => {
        await must().createNetwork(request);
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
        Interface: await must().createEndpoint(request),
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
        const { device, isInternal } = await must().join(request);
        return {
          InterfaceName: { SrcName: device, DstPrefix: 'eth' },
          DisableGatewayService: isInternal,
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
  must: () => EngineNetworkDriver,
  driver: PluginApiDeps['driver'],
): readonly [string, Handle][] {
  return [
    // By the MAC that comes with each request an endpoint's two addresses are known to belong together.
    ['IpamDriver.GetCapabilities', () => ({ RequiresMACAddress: true })],
    [
      'IpamDriver.GetDefaultAddressSpaces',
      () => ({ LocalDefaultAddressSpace: ADDRESS_SPACE, GlobalDefaultAddressSpace: ADDRESS_SPACE }),
    ],
    [
      'IpamDriver.RequestPool',
      on(requestPoolSchema, async (request) => {
        const { poolId, pool, gateway } = await must().requestPool(request);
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
        Address: await must().requestAddress(request),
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

/** A request that needs content and has none was repeated by the engine: see {@link answer}. */
function wordsOf(error: unknown, body: string): string {
  if (error instanceof DriverError && body === '') return `${REPEATED} (${error.message})`;
  return error instanceof Error ? error.message : String(error);
}

/** Network drivers say `Err`, those for addresses `Error` (libnetwork `drivers/remote/api`, `ipams/remote/api`). */
function refusal(words: string): object {
  return { Err: words, Error: words };
}

/**
 * Each request has a connection of its own. The engine uses open ones again, and where such a one is closed just
 * then, as by a server that has waited long enough, it repeats the request without its content (moby issue 39331).
 */
function answer(body: object, status = 200): Response {
  const headers = { 'content-type': CONTENT_TYPE, connection: 'close' };
  return new Response(JSON.stringify(body), { status, headers });
}
