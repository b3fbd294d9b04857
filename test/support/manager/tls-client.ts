// Client process that calls managers with the TLS credentials given in each request. Reads requests
// from stdin and prints responses, both as JSON lines. See `TlsClient` in tls-manager.ts.
import { createInterface } from 'node:readline';
import { HttpClient } from '../../../src/io/http/http-client.ts';
import { tlsClientOptions } from '../../../src/io/pki/tls-options.ts';
import type { TlsRequest } from './tls-manager.ts';

console.log('ready');
for await (const line of createInterface({ input: process.stdin })) {
  const { host, trust, method, path, body } = JSON.parse(line) as TlsRequest;
  const options = () => tlsClientOptions(trust);
  const address = { kind: 'tls', host, port: 2377, options } as const;
  const client = new HttpClient(address, { peerName: 'the manager' });
  const answer = await client.json(method, path, body === undefined ? {} : { body }).then(
    (value) => ({ status: 200, value }),
    (error: Error & { readonly detail?: { readonly status?: number } }) => ({
      status: error.detail?.status ?? 0,
      message: error.message,
    }),
  );
  console.log(JSON.stringify(answer));
}
