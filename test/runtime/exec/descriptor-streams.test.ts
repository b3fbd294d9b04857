import { closeSync, writeSync } from 'node:fs';
import { test } from 'tap';
import { makePipe } from '../../../src/io/linux/pipe.ts';
import { readDescriptor } from '../../../src/runtime/exec/descriptor-streams.ts';

test('output ends after the last call, although a child keeps writing', async (t) => {
  const { inlet, outlet } = makePipe();
  for (const fd of [inlet, outlet]) t.teardown(() => closeSync(fd));
  const chunk = Buffer.alloc(4_096);
  let bytes = 0;
  writeSync(inlet, chunk);
  for await (const { length } of readDescriptor(outlet, AbortSignal.abort())) {
    bytes += length;
    if (bytes > 2 ** 21) break;
    writeSync(inlet, chunk);
  }
  t.equal(bytes, 2 ** 20, 'as much as the largest pipe holds');
});
