// HTTP server that responds with its service version. Has no signal handler, so a stop signal kills
// the server immediately.
//
//     version-server.mjs PORT [LATE_PORT LATE_MS]
//
// Also opens LATE_PORT, LATE_MS after PORT. `GET /` returns the version. `GET /?ms=N` returns the
// version after N milliseconds.

// Each task starts this file. Type stripping and an import of node:http, which loads undici, would
// each double its start time.
const { createServer } = process.getBuiltinModule('node:http');

const { VERSION = 'none', WEFT_TASK_NAME = '' } = process.env;
const [port, latePort, lateMs] = process.argv.slice(2).map(Number);
const answer = JSON.stringify({ version: VERSION, task: WEFT_TASK_NAME });

function makeServer() {
  return createServer((request, response) => {
    const delayMs = Number(new URL(request.url ?? '/', 'http://task').searchParams.get('ms') ?? 0);
    response.setHeader('content-type', 'application/json');
    if (delayMs > 0) setTimeout(() => response.end(answer), delayMs);
    else response.end(answer);
  });
}

makeServer().listen(port);
if (latePort !== undefined) setTimeout(() => makeServer().listen(latePort), lateMs);
