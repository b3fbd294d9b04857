// HTTP server that responds with its service version. Has no signal handler, so a stop signal kills
// the server immediately.
//
//     version-server.mjs PORT
//
// `GET /` returns the version. `GET /?ms=N` returns the version after N milliseconds.

// Each task starts this file. Type stripping and an import of node:http, which loads undici, would
// each double its start time.
const { createServer } = process.getBuiltinModule('node:http');

const { VERSION = 'none', WEFT_TASK_NAME = '' } = process.env;
const answer = JSON.stringify({ version: VERSION, task: WEFT_TASK_NAME });

createServer((request, response) => {
  const delayMs = Number(new URL(request.url ?? '/', 'http://task').searchParams.get('ms') ?? 0);
  response.setHeader('content-type', 'application/json');
  if (delayMs > 0) setTimeout(() => response.end(answer), delayMs);
  else response.end(answer);
}).listen(Number(process.argv[2]));
