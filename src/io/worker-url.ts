import { threadEntry } from './program-files.ts';

/**
 * Returns the URL of a worker thread's module: `.ts` in a source checkout, `.js` when compiled. The
 * compiler rewrites extensions only in import specifiers, not in strings.
 *
 * @param from - The caller's `import.meta.url`.
 * @param module - Path relative to the caller, without an extension.
 */
export function workerUrl(from: string, module: string): URL {
  return threadEntry(new URL(`${module}${from.endsWith('.ts') ? '.ts' : '.js'}`, from));
}
