export class InstallError extends Error {
  override readonly name = 'InstallError';
  readonly detail = { code: 'CNI_INSTALL' } as const;
}

/** Returns undefined for the error of a missing file, and rethrows any other error. */
export function ignoreMissing(error: unknown): undefined {
  if ((error as NodeJS.ErrnoException).code === 'ENOENT') return undefined;
  throw error;
}
