// Runs pools of tests and reports their results. This file loads before any package is installed.
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { createInterface } from 'node:readline';
import { bundleWeft } from './bundle.mjs';
import { BIN, environment, PINNED_NODE } from './setup.mjs';
import { isSystemTest } from './test-plan.mjs';

/**
 * Runs pools of tests. The last line of the output counts the passed and failed assertions.
 *
 * @param options - `failFast` skips the remaining pools after a failure.
 */
export async function runTests(pools, { failFast = false } = {}) {
  const jobs = pools.flatMap((pool) => [pool, ...(pool.stages ?? [])]).flatMap(({ jobs }) => jobs);
  if (jobs.some(({ files }) => files.some(isSystemTest))) {
    process.env.WEFT_PROGRAM = await bundleWeft();
  }
  const results = [];
  for (const pool of pools) {
    results.push(await runPool(pool));
    if (failFast && results.at(-1).status !== 0) break;
  }
  const sum = (field) => results.reduce((total, result) => total + result[field], 0);
  const status = results.find((result) => result.status !== 0)?.status ?? 0;
  for (const failure of results.flatMap(({ failures }) => failures))
    console.log(`\nfailed: ${failure}`);
  console.log(`${sum('passed')} passed, ${sum('failed')} failed`);
  return status || (sum('passed') === 0 ? 1 : 0);
}

/** Runs one pool of tests. Prints tap's report on a terminal, and plain TAP otherwise. */
async function runPool(pool) {
  const options = { env: environment() };
  const plan = JSON.stringify({ ...pool, isQuiet: process.stdout.isTTY });
  const child = spawn(PINNED_NODE, ['scripts/run-pool.mjs', plan], {
    ...options,
    stdio: ['ignore', 'pipe', 'inherit'],
  });
  const viewer = process.stdout.isTTY
    ? spawn(PINNED_NODE, [`${BIN}/tap`, '--disable-coverage', '-'], {
        ...options,
        stdio: ['pipe', 'inherit', 'inherit'],
      })
    : undefined;
  let text = '';
  // Write whole lines, so that a line of standard error does not land inside one.
  createInterface(child.stdout).on('line', (line) => {
    (viewer?.stdin ?? process.stdout).write(`${line}\n`);
    text += `${line}\n`;
  });
  const drawn = viewer && once(viewer, 'close');
  const [status] = await once(child, 'close');
  viewer?.stdin.end();
  await drawn;
  const summary = /^# \{ total: \d+(?:, pass: (\d+))?(?:, fail: (\d+))?/m;
  const [, passed = '0', failed = '0'] = summary.exec(text) ?? [];
  // tap counts a file as skipped if the file exits with code 0 before it has printed a plan.
  const unfinished = Array.from(
    text.matchAll(/^ *ok \d+ - (.*) # SKIP no tests found/gm),
    ([, name]) => `${name}: the output ended before the result`,
  );
  return {
    status: (status ?? 1) || Math.min(unfinished.length, 1),
    passed: Number(passed),
    failed: Number(failed) + unfinished.length,
    failures: [...(Number(failed) > 0 ? await failuresIn(text) : []), ...unfinished],
  };
}

/** Extracts the failures from TAP output, for the summary at the end. */
async function failuresIn(text) {
  // Import failures.mjs late, because its npm dependencies are not installed yet in a fresh
  // checkout.
  const failures = await import('./failures.mjs');
  return failures.failuresIn(text);
}
