// An import would load undici, which doubles the start time.
const { get } = process.getBuiltinModule('node:http');
const { connect } = process.getBuiltinModule('node:net');

/**
 * Requests a URL on a new connection, and returns the body. An `Agent`, an `AbortSignal` and a stream
 * consumer for each request would add half to the CPU time of a load generator.
 */
export function getText(url: URL, timeoutMs: number): Promise<string> {
  return new Promise((resolve, reject) => {
    const request = get(url, {
      defaultPort: 80,
      createConnection: ({ host, port }) => connect(Number(port), String(host)),
    });
    const timer = setTimeout(() => request.destroy(new Error('timed out')), timeoutMs);
    request.on('close', () => clearTimeout(timer));
    request.on('error', reject);
    request.on('response', (response) => {
      const chunks: Buffer[] = [];
      response.on('data', (chunk: Buffer) => chunks.push(chunk));
      response.on('error', reject);
      response.on('end', () => resolve(Buffer.concat(chunks).toString()));
    });
  });
}
