import { execFile } from 'node:child_process';

/** Timeout of a credential helper. A helper may ask the user for a passphrase. */
const TIMEOUT_MS = 120_000;
/** Output of a helper that has no credentials for a registry (docker-credential-helpers `error.go`). */
const NOT_FOUND = 'credentials not found in native keychain';

export type HelperAnswer =
  | { readonly kind: 'found'; readonly username: string; readonly secret: string }
  | { readonly kind: 'missing' }
  | { readonly kind: 'failed'; readonly reason: string };

/** Asks a helper such as `docker-credential-pass`, which the `PATH` of `env` must contain. */
export function askCredentialHelper(
  program: string,
  registry: string,
  env: Readonly<Record<string, string | undefined>>,
): Promise<HelperAnswer> {
  return new Promise((resolve) => {
    const options = { env, timeout: TIMEOUT_MS };
    const child = execFile(program, ['get'], options, (error, stdout, stderr) => {
      if (error === null) resolve(parseAnswer(stdout));
      else if (stdout.trim() === NOT_FOUND) resolve({ kind: 'missing' });
      else if (error.code === 'ENOENT') resolve({ kind: 'failed', reason: 'it is not in $PATH' });
      else {
        // A helper prints its error as plain text. JSON could contain the password.
        const text = `${stdout.includes('{') ? '' : stdout}${stderr}`.trim();
        resolve({ kind: 'failed', reason: text || `it ended with ${error.code ?? error.signal}` });
      }
    });
    // A helper may exit without reading its input. The callback reports the exit.
    child.stdin?.on('error', () => undefined).end(registry);
  });
}

function parseAnswer(output: string): HelperAnswer {
  try {
    const { Username: username, Secret: secret } = JSON.parse(output);
    if (typeof username === 'string' && typeof secret === 'string') {
      return { kind: 'found', username, secret };
    }
  } catch {
    // Discard the JSON parser's error, because the error quotes the output with the password.
  }
  return { kind: 'failed', reason: 'expected JSON with Username and Secret as its output' };
}
