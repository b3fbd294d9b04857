export function isAbsolute(path: string): boolean {
  return path.startsWith('/');
}

/** Resolves `.`, `..` and repeated slashes lexically, without accessing the file system. */
export function normalizePath(path: string): string {
  const parts: string[] = [];
  for (const part of path.split('/')) {
    if (part === '' || part === '.') continue;
    if (part === '..' && parts.length > 0 && parts.at(-1) !== '..') parts.pop();
    else if (part !== '..' || !isAbsolute(path)) parts.push(part);
  }
  const joined = parts.join('/');
  return isAbsolute(path) ? `/${joined}` : joined === '' ? '.' : joined;
}

/** Resolves `path` against the absolute path `directory`. */
export function resolvePath(directory: string, path: string): string {
  return normalizePath(isAbsolute(path) ? path : `${directory}/${path}`);
}

export function directoryOf(path: string): string {
  return normalizePath(`${path}/..`);
}

/** Formats an absolute path for messages. A path below `directory` becomes relative. */
export function shownPath(directory: string, path: string): string {
  const below = directory === '/' ? '/' : `${directory}/`;
  return path.startsWith(below) ? path.slice(below.length) : path;
}

/** Replaces a leading `~` with the home directory, if `home` is defined. */
export function expandHome(path: string, home: string | undefined): string {
  return home !== undefined && /^~(\/|$)/.test(path) ? `${home}${path.slice(1)}` : path;
}
