// HTTP server whose faults a test switches with signals. Each answer names the server.
//
//     faulty-server.ts PORT SLOW_MS
//
// SIGUSR2 closes the listener at the next request, or opens the listener again. SIGHUP delays all
// later answers by SLOW_MS. Prints `listening` once.

// An import would load undici, which doubles the start time.
const { createServer } = process.getBuiltinModule('node:http');

const [port, slowMs] = process.argv.slice(2).map(Number);
const task = process.env.WEFT_TASK_ID ?? String(process.pid);
const body = JSON.stringify({ task, version: task });
let isSlow = false;
let isClosing = false;

const server = createServer((_, response) => {
  // Right after a request, the next handshake is least likely to be under way and to get a reset.
  if (isClosing && server.listening) server.close();
  if (isSlow) setTimeout(() => response.end(body), slowMs);
  else response.end(body);
});
process.on('SIGUSR2', () => {
  isClosing = !isClosing;
  if (!isClosing && !server.listening) server.listen(port);
});
process.on('SIGHUP', () => {
  isSlow = true;
});
setInterval(() => {}, 2 ** 30); // The process must outlive its listener.
server.listen(port, () => console.log('listening'));
