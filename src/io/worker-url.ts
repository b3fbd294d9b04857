/**
 * Returns the URL of `module`, relative to the caller's `import.meta.url`: `.ts` in a checkout,
 * `.js` when compiled. The compiler rewrites extensions only in import specifiers.
 */
export function workerUrl(from: string, module: string): URL {
  return new URL(`${module}${from.endsWith('.ts') ? '.ts' : '.js'}`, from);
}
