import { execFileSync } from 'node:child_process';
import { hash } from 'node:crypto';
import { existsSync, mkdirSync, renameSync } from 'node:fs';
import { join } from 'node:path';
import { cachedDataVersionTag } from 'node:v8';

const CACHE = join(import.meta.dirname, '../../../node_modules/.cache/weft');

/**
 * Flags of V8 that save an eighth of an agent's CPU time. Its defaults suit a process that lives for
 * months beside an idle core; a test's agent lives for a minute, and all cores are busy.
 */
export const V8_FLAGS: readonly string[] = [
  '--v8-pool-size=1',
  '--single-threaded-gc',
  '--no-incremental-marking',
  '--no-memory-reducer',
  '--no-flush-bytecode',
  '--initial-old-space-size=128',
  '--external-memory-accounted-in-global-limit',
  '--no-concurrent-sparkplug',
  '--no-lazy', // The compile cache then has all functions, not only each module's top level.
  '--invocation-count-for-maglev=5000',
  '--invocation-count-for-turbofan=15000',
];

/** True under the test runner and in the VM. Benchmarks and the demo must see V8's defaults. */
const IS_TEST = (process.env.WEFT_TEST_RECORD ?? process.env.IS_EMULATED) !== undefined;

/** Adds {@link V8_FLAGS} to an agent's command, unless it runs an installed weft with its own Node. */
export function withTunedV8(command: readonly string[]): readonly string[] {
  const at = command.indexOf(process.execPath);
  if (!IS_TEST || at < 0) return command;
  // The VM starts too few agents to repay a snapshot of its own.
  const snapshot = process.env.IS_EMULATED ? [] : [`--snapshot-blob=${startupSnapshot()}`];
  return command.toSpliced(at + 1, 0, ...V8_FLAGS, ...snapshot);
}

/**
 * Returns the path of an empty startup snapshot for {@link V8_FLAGS}. V8 rejects the bytecode that
 * Node was built with under these flags, so each agent would compile Node's modules again.
 */
function startupSnapshot(): string {
  const key = hash('sha1', [process.version, cachedDataVersionTag(), ...V8_FLAGS].join());
  const path = join(CACHE, `${key}.blob`);
  if (existsSync(path)) return path;
  mkdirSync(CACHE, { recursive: true });
  const own = `${path}.${process.pid}`;
  execFileSync(process.execPath, [
    ...V8_FLAGS,
    `--snapshot-blob=${own}`,
    '--build-snapshot',
    '/dev/null',
  ]);
  renameSync(own, path);
  return path;
}
