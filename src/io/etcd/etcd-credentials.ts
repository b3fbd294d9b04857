import type { Metadata } from '@grpc/grpc-js';
import type { EtcdEndpoint, EtcdRpc } from './etcd-endpoint.ts';
import { asFailure } from './etcd-error.ts';

/** Name and password of an etcd user. */
export interface EtcdUser {
  readonly user: string;
  readonly password: string;
}

/**
 * Source of the auth token that accompanies each etcd call. etcd issues the token in exchange for a
 * password.
 */
export class EtcdCredentials {
  readonly #rpc: EtcdRpc;
  readonly #user: EtcdUser | undefined;
  #token: Promise<string> | undefined;

  /**
   * @param user - Name and password of the etcd user. Undefined if etcd has authentication disabled
   *   or identifies the client by its certificate.
   */
  constructor(rpc: EtcdRpc, user: EtcdUser | undefined) {
    this.#rpc = rpc;
    this.#user = user;
  }

  /**
   * Returns the gRPC metadata for an etcd call. Requests an auth token from `endpoint` if none is
   * cached. Rejects with gRPC's `ServiceError`.
   */
  async metadata(endpoint: EtcdEndpoint, timeoutMs: number): Promise<Metadata> {
    const metadata = new this.#rpc.grpc.Metadata();
    if (this.#user === undefined) return metadata;
    this.#token ??= this.#authenticate(this.#user, endpoint, timeoutMs);
    const token = await this.#token;
    if (token !== '') metadata.set('token', token);
    return metadata;
  }

  /**
   * Discards the cached etcd auth token. Tokens expire, and authentication may have been enabled
   * since the last request.
   *
   * @returns true if a user is configured, so that a new token can be requested
   */
  renew(): boolean {
    this.#token = undefined;
    return this.#user !== undefined;
  }

  /**
   * Requests an auth token from etcd. Returns an empty string if etcd has authentication disabled.
   */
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
