import type { Metadata } from '@grpc/grpc-js';
import type { EtcdEndpoint, EtcdRpc } from './etcd-endpoint.ts';
import { asFailure } from './etcd-error.ts';

export interface EtcdUser {
  readonly user: string;
  readonly password: string;
}

/** Source of the auth token of each call. etcd issues it in exchange for a password. */
export class EtcdCredentials {
  readonly #rpc: EtcdRpc;
  readonly #user: EtcdUser | undefined;
  #token: Promise<string> | undefined;

  /** @param user - Undefined if etcd has no authentication, or uses the client's certificate. */
  constructor(rpc: EtcdRpc, user: EtcdUser | undefined) {
    this.#rpc = rpc;
    this.#user = user;
  }

  /** Requests a token from `endpoint` if none is cached. Rejects with gRPC's `ServiceError`. */
  async metadata(endpoint: EtcdEndpoint, timeoutMs: number): Promise<Metadata> {
    const metadata = new this.#rpc.grpc.Metadata();
    if (this.#user === undefined) return metadata;
    this.#token ??= this.#authenticate(this.#user, endpoint, timeoutMs);
    const token = await this.#token;
    if (token !== '') metadata.set('token', token);
    return metadata;
  }

  /**
   * Discards the cached token: it may have expired, or authentication may be new. Returns true if a
   * user is configured, so that a new one can be requested.
   */
  renew(): boolean {
    this.#token = undefined;
    return this.#user !== undefined;
  }

  /** Requests a token. Returns an empty string if etcd has authentication disabled. */
  async #authenticate(
    { user, password }: EtcdUser,
    endpoint: EtcdEndpoint,
    timeoutMs: number,
  ): Promise<string> {
    const options = { metadata: new this.#rpc.grpc.Metadata(), timeoutMs };
    try {
      return (await endpoint.call('Auth/Authenticate', { name: user, password }, options)).token;
    } catch (error) {
      if (asFailure(error).details.includes('authentication is not enabled')) return '';
      this.#token = undefined;
      throw error;
    }
  }
}
