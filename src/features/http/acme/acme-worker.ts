import { serveRequests } from '../../../io/threads/serve-requests.ts';
import type { AcmeClient, AcmeProblem } from '../../../protocol/pki/acme.ts';
import { ACME_STEPS, problemOf } from './acme-steps.ts';

export interface AcmeCall {
  readonly method: keyof AcmeClient;
  readonly args: readonly unknown[];
}

export type AcmeAnswer = { readonly result: unknown } | { readonly problem: AcmeProblem };

serveRequests(async ({ method, args }: AcmeCall): Promise<AcmeAnswer> => {
  try {
    return { result: await Reflect.apply(ACME_STEPS[method], undefined, args) };
  } catch (error) {
    return { problem: problemOf(error) };
  }
});
