import { flushCompileCache } from 'node:module';
import { parentPort } from 'node:worker_threads';
import { makePrivateFiles, PrivateFileError, type SecretMounts } from './secret-mounts.ts';

/** What the opener asks of its thread. Answers come in the order of requests. */
export interface SecretMountsRequest {
  readonly scratch: string;
  readonly view: SecretMounts;
}

/** The namespace, or why there is none; `path` is that of the file at fault. */
export type SecretMountsResponse =
  | { readonly namespace: number }
  | { readonly message: string; readonly path?: string };

// The thread is terminated when it is idle, which keeps nothing of what was compiled for the next one.
flushCompileCache();
parentPort?.on('message', (request: SecretMountsRequest) => {
  parentPort?.postMessage(answer(request));
});

function answer({ scratch, view }: SecretMountsRequest): SecretMountsResponse {
  try {
    return { namespace: makePrivateFiles(scratch, view) };
  } catch (error) {
    if (error instanceof PrivateFileError) return { message: error.reason, path: error.path };
    return { message: error instanceof Error ? error.message : String(error) };
  }
}
