// Reads the only list of the releases' commits, which is the first table of a page. A clone may
// lack tags.
import { readFileSync } from 'node:fs';

const PAGE = 'docs/reference/releases.md';

/** Returns the commit of each release in the first table of `page`, by the release's name. */
export function releaseCommits(
  page: string = readFileSync(new URL(`../${PAGE}`, import.meta.url), 'utf8'),
): ReadonlyMap<string, string> {
  const [table = ''] = /(?:^\|.*\n?)+/m.exec(page) ?? [];
  const rows = table.matchAll(/^\| *(\d\S*) *\| *`([\da-f]{7,40})` *\|/gm);
  return new Map(rows.map(([, release = '', commit = '']) => [release, commit]));
}

/** Returns the commit of a release. Throws if the table lacks the name. */
export function commitOf(release: string): string {
  const commits = releaseCommits();
  const commit = commits.get(release);
  if (commit !== undefined) return commit;
  const expected = `one of ${[...commits.keys()].join(', ')}, as in the first table of ${PAGE}`;
  throw new Error(`Cannot find the release ${JSON.stringify(release)}: expected ${expected}`);
}
