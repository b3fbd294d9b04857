import { execFile } from 'node:child_process';
import { globSync, readFileSync, writeFileSync } from 'node:fs';
import { promisify } from 'node:util';
import { test } from 'tap';

/** Prints the script's exports, and whether V8 got cached code. Saves the cache without a delay. */
const PROGRAM = `
  import { syncBuiltinESMExports } from 'node:module';
  import vm from 'node:vm';
  import { runCachedScript } from '${new URL('../../src/io/cached-script.ts', import.meta.url)}';
  let isCached;
  vm.Script = class extends vm.Script {
    constructor(...args) { super(...args); isCached = this.cachedDataRejected === false; }
  };
  syncBuiltinESMExports();
  globalThis.setTimeout = (save) => (setImmediate(save), { unref() {} });
  console.log(runCachedScript(new URL(process.argv[1], 'file:'), import.meta), isCached);`;

test('a script uses its cache, unless that is damaged or of another source', async (t) => {
  const folder = t.testdir();
  const script = `${folder}/script.js`;
  const setResult = (text: string) =>
    writeFileSync(script, `(function (module) { module.exports = (() => '${text}')(); })`);
  const run = async () => {
    const env = { NODE_COMPILE_CACHE: `${folder}/cache` };
    const args = ['--input-type=module', '-e', PROGRAM, script];
    return (await promisify(execFile)(process.execPath, args, { env })).stdout.trim();
  };
  setResult('one');
  t.equal(await run(), 'one false');
  t.equal(await run(), 'one true');
  setResult('two');
  t.equal(await run(), 'two false', 'a source of the same length');
  const [cache = ''] = globSync(`${folder}/cache/**/script-*`);
  writeFileSync(cache, readFileSync(cache).fill(0, 100, 200));
  t.equal(await run(), 'two false', 'a damaged cache');
  t.equal(await run(), 'two true');
});
