import {
  connect,
  createSecureContext,
  type SecureContext,
  type SecureContextOptions,
} from 'node:tls';
import { isDeepStrictEqual } from 'node:util';
import type { ConnectTls } from './tls-options.ts';

/** Options of `tlsClientOptions` that belong to a TLS context. */
const CONTEXT_OPTIONS = [
  'cert',
  'key',
  'ca',
  'minVersion',
  'ciphers',
  'allowPartialTrustChain',
] as const;

/**
 * Returns a `tls.connect` for the options of `tlsClientOptions`. It keeps its last TLS context,
 * because Node would parse the certificates and the key for each connection. A context holds no
 * sessions, so each connection verifies its server.
 */
export function tlsConnector(): ConnectTls {
  let last: { readonly options: SecureContextOptions; readonly context: SecureContext } | undefined;
  return (given) => {
    const options = contextOptionsOf(given);
    if (last === undefined || !isDeepStrictEqual(last.options, options)) {
      last = { options, context: createSecureContext(options) };
    }
    return connect({ ...given, secureContext: last.context });
  };
}

function contextOptionsOf(options: SecureContextOptions): SecureContextOptions {
  return Object.fromEntries(CONTEXT_OPTIONS.map((name) => [name, options[name]]));
}
