import { isIP } from 'node:net';
import { checkServerIdentity } from 'node:tls';
import { fileURLToPath } from 'node:url';
import type {
  ChannelOptions,
  ClientDuplexStream,
  ClientUnaryCall,
  Client as GrpcClient,
  Metadata,
} from '@grpc/grpc-js';
import type { MethodDefinition, PackageDefinition } from '@grpc/proto-loader';
import { findApiFile } from '../../io/api-file.ts';
import type { StreamMethods, UnaryMethods } from './etcd-protocol.ts';

/** TLS certificates and key for connecting to etcd, in PEM format. */
export interface EtcdTls {
  /** CA of the etcd servers' certificates. Defaults to the CAs that Node.js trusts. */
  readonly ca?: string;
  readonly cert?: string;
  readonly key?: string;
  /** Name to expect in the etcd servers' certificates. Defaults to the host of the endpoint URL. */
  readonly serverName?: string;
}

/** Interval between gRPC keepalive pings. etcd refuses more than one ping in 5 s. */
const KEEPALIVE_MS = 10_000;
const KEEPALIVE_TIMEOUT_MS = 3_000;
/** Minimum and maximum delay between attempts to connect to an etcd member. */
const RECONNECT_MS_MIN = 100;
const RECONNECT_MS_MAX = 1_000;

const CHANNEL_OPTIONS: ChannelOptions = {
  'grpc.keepalive_time_ms': KEEPALIVE_MS,
  'grpc.keepalive_timeout_ms': KEEPALIVE_TIMEOUT_MS,
  'grpc.initial_reconnect_backoff_ms': RECONNECT_MS_MIN,
  'grpc.max_reconnect_backoff_ms': RECONNECT_MS_MAX,
  // gRPC needs no message size limit, because responses are BOUNDED by the data stored in etcd.
  // Listings are paginated, and a transaction arrives in one message.
  'grpc.max_receive_message_length': -1,
  // Disable gRPC's retries, because `EtcdClient` decides when to retry, and on which etcd member.
  'grpc.enable_retries': 0,
  'grpc.service_config_disable_resolution': 1,
  'grpc.enable_http_proxy': 0,
  'grpc.use_local_subchannel_pool': 1,
};

/** Loaded gRPC library, with etcd's service definitions. */
export interface EtcdRpc {
  readonly grpc: typeof import('@grpc/grpc-js');
  readonly definition: PackageDefinition;
}

/** Loads gRPC on demand, so that hosts without etcd never load the library. */
export async function loadEtcdRpc(): Promise<EtcdRpc> {
  // In the bundle, a dynamic import of a CommonJS package has only the default export.
  const [{ default: grpc }, { default: loader }, file] = await Promise.all([
    import('@grpc/grpc-js'),
    import('@grpc/proto-loader'),
    findApiFile('etcd.proto'),
  ]);
  const options = { longs: String, enums: String, defaults: true };
  return { grpc, definition: await loader.load(fileURLToPath(file), options) };
}

/** Bidirectional gRPC stream to an etcd member. */
export type EtcdStream<M extends keyof StreamMethods> = ClientDuplexStream<
  StreamMethods[M]['request'],
  StreamMethods[M]['response']
>;

/** Connection to one etcd member. It connects at the first call and reconnects after a failure. */
export class EtcdEndpoint {
  readonly url: string;
  readonly #rpc: EtcdRpc;
  readonly #client: GrpcClient;
  #probe: ClientUnaryCall | undefined;

  /** @throws {RangeError} unless `url` is `https://HOST:PORT`, `http://…` or `unix:/PATH` */
  constructor(rpc: EtcdRpc, url: string, tls: EtcdTls | undefined) {
    this.url = url;
    this.#rpc = rpc;
    const { target, host, isSecure } = parseEndpoint(url);
    const { grpc } = rpc;
    if (!isSecure) {
      this.#client = new grpc.Client(target, grpc.credentials.createInsecure(), CHANNEL_OPTIONS);
      return;
    }
    const pem = (text: string | undefined): Buffer | null =>
      text === undefined ? null : Buffer.from(text);
    const name = tls?.serverName ?? host;
    const credentials = grpc.credentials.createSsl(pem(tls?.ca), pem(tls?.key), pem(tls?.cert), {
      checkServerIdentity: (_, certificate) => checkServerIdentity(name, certificate),
    });
    this.#client = new grpc.Client(target, credentials, {
      ...CHANNEL_OPTIONS,
      // SNI must be a host name, not an IP address (RFC 6066 section 3).
      'grpc.ssl_target_name_override': isIP(name) === 0 ? name : 'etcd',
    });
  }

  /** Calls a unary gRPC method on this etcd member. Rejects with gRPC's `ServiceError`. */
  call<M extends keyof UnaryMethods>(
    method: M,
    request: UnaryMethods[M]['request'],
    { metadata, timeoutMs }: { readonly metadata: Metadata; readonly timeoutMs: number },
  ): Promise<UnaryMethods[M]['response']> {
    const { path, requestSerialize, responseDeserialize } = this.#method(method);
    return new Promise((resolve, reject) => {
      this.#client.makeUnaryRequest(
        path,
        requestSerialize,
        // The cast is safe, because etcd-protocol.ts describes the output of @grpc/proto-loader.
        (bytes) => responseDeserialize(bytes) as UnaryMethods[M]['response'],
        request,
        metadata,
        deadlineIn(timeoutMs),
        (error, response) => {
          if (error !== null || response === undefined) reject(error);
          else resolve(response);
        },
      );
    });
  }

  /** Opens a gRPC stream to this etcd member. The caller must handle the stream's `error` event. */
  stream<M extends keyof StreamMethods>(method: M, metadata: Metadata): EtcdStream<M> {
    const { path, requestSerialize, responseDeserialize } = this.#method(method);
    return this.#client.makeBidiStreamRequest(
      path,
      requestSerialize,
      (bytes) => responseDeserialize(bytes) as StreamMethods[M]['response'],
      metadata,
    );
  }

  /** True while a {@link probe} has neither an answer nor a failure. */
  get isSilent(): boolean {
    return this.#probe !== undefined;
  }

  /** Asks for the member's status, which needs no leader. Even a refusal shows that it runs. */
  probe(timeoutMs: number): void {
    const { path, requestSerialize, responseDeserialize } = this.#method('Maintenance/Status');
    const ask = (isFirst: boolean): ClientUnaryCall =>
      this.#client.makeUnaryRequest(
        path,
        requestSerialize,
        responseDeserialize,
        {},
        deadlineIn(timeoutMs),
        (error) => {
          // The keepalive drops the connection to a hung member, so only a new one tells.
          const isRepeated = isFirst && error?.code === this.#rpc.grpc.status.UNAVAILABLE;
          this.#probe = isRepeated && this.isSilent ? ask(false) : undefined;
        },
      );
    this.#probe ??= ask(true);
  }

  /** Closes the connection to the etcd member. Pending calls fail. */
  close(): void {
    this.#probe?.cancel();
    this.#probe = undefined;
    this.#client.close();
  }

  #method(name: string): MethodDefinition<object, object> {
    const [service = '', method = ''] = name.split('/');
    const definition = this.#rpc.definition[`etcdserverpb.${service}`];
    return (definition as Readonly<Record<string, MethodDefinition<object, object>>>)[
      method
    ] as MethodDefinition<object, object>;
  }
}

function deadlineIn(timeoutMs: number): { readonly deadline: number } {
  return { deadline: Date.now() + timeoutMs };
}

/** Converts a URL to a gRPC target (gRPC's naming.md), a host name and a TLS flag. */
function parseEndpoint(url: string): {
  readonly target: string;
  readonly host: string;
  readonly isSecure: boolean;
} {
  if (url.startsWith('unix:/')) return { target: url, host: 'localhost', isSecure: false };
  const parsed = URL.parse(url);
  const isSecure = parsed?.protocol === 'https:';
  if (parsed === null || !(isSecure || parsed.protocol === 'http:') || parsed.hostname === '') {
    throw new RangeError(
      `Cannot use ${JSON.stringify(url)} as an endpoint of etcd: ` +
        'expected https://HOST:PORT, http://HOST:PORT or unix:/PATH',
    );
  }
  const port = parsed.port || (isSecure ? '443' : '80');
  const host = parsed.hostname.replace(/^\[(.*)\]$/, '$1');
  return { target: `dns:///${parsed.hostname}:${port}`, host, isSecure };
}
