import { flushCompileCache } from 'node:module';
import { parentPort } from 'node:worker_threads';
import { errorText } from '../../core/error-text.ts';
import { createSecretMounts, SecretMountError, type SecretMounts } from './secret-mounts.ts';

/**
 * Request to the worker thread to create a mount namespace. The thread responds to requests in
 * order.
 */
export interface SecretMountsRequest {
  readonly scratch: string;
  readonly view: SecretMounts;
}

/**
 * File descriptor of the new mount namespace, or an error message. `path` names the file that
 * caused the error.
 */
export type SecretMountsResponse =
  | { readonly namespace: number }
  | { readonly message: string; readonly path?: string };

// Save Node's compile cache now, because this worker thread is terminated when idle, without saving
// the cache.
flushCompileCache();
parentPort?.on('message', (request: SecretMountsRequest) => {
  parentPort?.postMessage(answer(request));
});

function answer({ scratch, view }: SecretMountsRequest): SecretMountsResponse {
  try {
    return { namespace: createSecretMounts(scratch, view) };
  } catch (error) {
    if (error instanceof SecretMountError) return { message: error.reason, path: error.path };
    return { message: errorText(error) };
  }
}
