// Runs the program under test. At SIGUSR2, the main thread collects its garbage as if it were idle,
// and logs the spaces of its heap.
import { getHeapSpaceStatistics, setFlagsFromString } from 'node:v8';
import { runInNewContext } from 'node:vm';

setFlagsFromString('--expose-gc');
const collect = runInNewContext('gc');
setFlagsFromString('--no-expose-gc');

process.on('SIGUSR2', () => {
  collect({ type: 'major', execution: 'sync', flavor: 'last-resort' });
  console.error(`heap ${JSON.stringify(getHeapSpaceStatistics())}`);
});
await import(process.env.WEFT_PROGRAM);
