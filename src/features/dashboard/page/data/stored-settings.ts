// Keeps the token and the user's choices in the browser. The page also works without storage.

type Key = 'token' | 'theme' | 'traffic';

export function readSetting(key: Key): string | undefined {
  try {
    return localStorage.getItem(`weft.${key}`) ?? undefined;
  } catch {
    return undefined;
  }
}

/** Stores a value for all tabs of this origin. */
export function writeSetting(key: Key, value: string): void {
  try {
    localStorage.setItem(`weft.${key}`, value);
  } catch {
    // The value lasts until the page reloads.
  }
}

/** Moves a token from the URL into the storage, so that copied links do not contain the token. */
export function takeTokenFromUrl(): string | undefined {
  const [, token] = /^#token=([!-~]+)$/.exec(location.hash) ?? [];
  if (token === undefined) return undefined;
  writeSetting('token', token);
  history.replaceState(null, '', '#/');
  return token;
}
