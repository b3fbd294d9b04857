// Counts the lines of a proxy's access log, as its agent has stored them.
import { linkSync, mkdtempSync, readdirSync, rmSync } from 'node:fs';
import { readFile } from 'node:fs/promises';
import { join } from 'node:path';
import { eventually } from '../../test/support/lab/cluster.ts';
import { askOnce } from './site-load.ts';
import type { Site, SiteProxy } from './sites.ts';

const SEGMENT = /^log\.\d+\.jsonl$/;
/** Interval between two looks for new files. A file stays until the next one has 10 MB. */
const KEEP_INTERVAL_MS = 50;
/** Time for the agent to store the largest backlog of output. */
const BACKLOG_MS = 120_000;

/**
 * Returns the result of `load`, and the number of lines that it has added to the log. A reader would
 * take CPU time from the load, so hard links keep the files that the agent rotates away.
 *
 * @param load - Sends requests for `host`.
 */
export async function countLogged<Result>(
  site: Site,
  { port, task }: SiteProxy,
  host: string,
  load: () => Promise<Result>,
): Promise<readonly [result: Result, lines: number]> {
  const folder = join(task.agent.stateDirectory, 'tasks', task.id);
  const kept = mkdtempSync(join(site.cluster.lab.folder, 'log-'));
  const keep = () => {
    const fresh = new Set(readdirSync(folder)).difference(new Set(readdirSync(kept)));
    for (const name of fresh)
      if (SEGMENT.test(name)) linkSync(join(folder, name), join(kept, name));
  };
  /** Waits until the log has a new request, and so all earlier ones that it will ever have. */
  const settledCount = async () => {
    const mark = `mark-${crypto.randomUUID()}`;
    const probe = async () => {
      await askOnce(site, site.client, `https://${host}:${port}/${mark}`);
      keep();
      const texts = await Promise.all(
        readdirSync(kept).map((one) => readFile(join(kept, one), 'latin1')),
      );
      if (!texts.some((text) => text.includes(mark))) return undefined;
      const isOfLoad = (line: string) => line.includes(host) && !line.includes('mark-');
      return texts.reduce((sum, text) => sum + text.split('\n').filter(isOfLoad).length, 0);
    };
    return await eventually(`the log of port ${port} has ${mark}`, probe, BACKLOG_MS);
  };
  const timer = setInterval(keep, KEEP_INTERVAL_MS);
  try {
    const before = await settledCount();
    const result = await load();
    return [result, (await settledCount()) - before];
  } finally {
    clearInterval(timer);
    rmSync(kept, { recursive: true });
  }
}
