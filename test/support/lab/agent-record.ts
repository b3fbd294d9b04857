// Adds agents' logs and stalls to the folder that `scripts/job-record.mjs` keeps after a failure.
import { appendFileSync } from 'node:fs';
import { join } from 'node:path';

/** Folder of this test process. Undefined without the runner. */
const FOLDER = process.env.WEFT_TEST_RECORD;

export function recordLog(agent: string, text: string): void {
  if (FOLDER !== undefined) appendFileSync(join(FOLDER, `${agent}.log`), text);
}

/**
 * Makes an agent record its stalls. Leaves the command alone without the runner, or if it runs an
 * installed weft with its own Node.
 */
export function withStallProbe(agent: string, command: readonly string[]): readonly string[] {
  const at = command.indexOf(process.execPath);
  if (FOLDER === undefined || at < 0) return command;
  const file = join(FOLDER, `${agent}.stalls`);
  appendFileSync(file, '');
  const probe = new URL(`./stall-probe.mjs?${new URLSearchParams({ file })}`, import.meta.url);
  return command.toSpliced(at + 1, 0, `--import=${probe}`);
}
