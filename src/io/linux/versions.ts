/** Components of a version number, most significant first. */
export type Version = readonly number[];

/** Parses the first version in a text such as `5.14.0-503.el9` or `nftables v1.0.6 (…)`. */
export function parseVersion(text: string): Version | undefined {
  const found = /\d+(\.\d+)+/.exec(text)?.[0];
  return found?.split('.').map(Number);
}

/** Checks whether `version` is older than `than`. Missing components count as 0. */
export function isOlder(version: Version, than: Version): boolean {
  for (let index = 0; index < Math.max(version.length, than.length); index += 1) {
    const difference = (version[index] ?? 0) - (than[index] ?? 0);
    if (difference !== 0) return difference < 0;
  }
  return false;
}
