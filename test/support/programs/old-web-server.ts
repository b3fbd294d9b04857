// Web server from which a site moves to weft. Usage: `old-web-server.ts SITES`, a JSON object with
// each host name's certificates and key in PEM. Prints a line once it listens on the ports 80 and 443.
import { once } from 'node:events';
import { createServer } from 'node:http';
import { createSecureServer } from 'node:http2';

/** As in nginx. Node's 5 s are hardly more than the load's pause on a kept connection. */
const KEEP_ALIVE_MS = 75_000;

const http1Options = { keepAliveTimeout: KEEP_ALIVE_MS };
const secure = createSecureServer({ allowHTTP1: true, http1Options }, (_, response) => {
  response.end('{"task":"old"}');
});
for (const [host, pem] of Object.entries<string>(JSON.parse(process.argv[2]!))) {
  secure.addContext(host, { cert: pem, key: pem });
}
const plain = createServer((_, response) => response.writeHead(404).end());
await Promise.all([once(secure.listen(443), 'listening'), once(plain.listen(80), 'listening')]);
console.log('listening');
