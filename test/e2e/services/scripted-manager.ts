// Fake manager for a single node. Each stdin line is a complete assignment set, which the manager
// sends to the node. Prints JSON lines: first the join token, then the node's description and each
// reported task status.
//
//     scripted-manager.ts HOST PORT
import type { IncomingMessage, ServerResponse } from 'node:http';
import { createInterface } from 'node:readline';
import type { StatusReport } from '../../../src/protocol/session-protocol.ts';
import { TestAuthority } from '../../support/manager/tls-manager.ts';

const [host = '', port = ''] = process.argv.slice(2);
const authority = await TestAuthority.make();
let session: ServerResponse | undefined;
let last: string | undefined;
let sequence = 0;

function send(): void {
  if (session === undefined || last === undefined) return;
  sequence += 1;
  const assignments: object = JSON.parse(last);
  const { publicKey: issuerPublicKey, root } = authority;
  const certificate = { role: 'worker', issuerPublicKey, trust: root.certificate };
  const message = { kind: 'complete', sequence, assignments: { ...assignments, certificate } };
  session.write(`${JSON.stringify(message)}\n`);
}

async function answer(request: IncomingMessage, response: ServerResponse): Promise<void> {
  let body = '';
  for await (const chunk of request) body += chunk;
  const end = (value: unknown) => response.end(JSON.stringify(value));
  response.setHeader('content-type', 'application/json');
  if (request.url === '/weft/v1/session') {
    session = response;
    return send();
  }
  if (request.url === '/weft/v1/join') {
    const identity = { clusterId: 'cluster', nodeId: 'node', role: 'worker' } as const;
    const { description, certificateRequest } = JSON.parse(body);
    console.log(JSON.stringify({ description }));
    const certificate = await authority.issue(certificateRequest, identity);
    const trust = authority.root.certificate;
    return void end({ ...identity, certificate, trust, dataPathPort: 4789 });
  }
  if (request.url === '/weft/v1/status') {
    for (const task of (JSON.parse(body) as StatusReport).tasks) console.log(JSON.stringify(task));
    return void end({ heartbeatMs: 1_000 });
  }
  response.statusCode = request.url === '/weft/v1/way-back' ? 404 : 204;
  response.end();
}

await authority.serve((request, response) => void answer(request, response), host, Number(port));
console.log(JSON.stringify({ token: authority.token }));
setInterval(() => session?.write(`${JSON.stringify({ kind: 'ping', sequence })}\n`), 1_000);
createInterface({ input: process.stdin }).on('line', (line) => {
  last = line;
  send();
});
