import { flushCompileCache } from 'node:module';
import { parentPort } from 'node:worker_threads';
import type { CertificateOrder, RootAuthority } from '../../pki/authority.ts';
import { crossSign, issue, newRoot } from './certificate-signing.ts';

/** Signing task for the certificate thread. */
export type CertificateTask =
  | { readonly kind: 'root'; readonly nowMs: number }
  | { readonly kind: 'issue'; readonly order: CertificateOrder; readonly issuer: RootAuthority }
  | { readonly kind: 'cross-sign'; readonly root: RootAuthority; readonly by: RootAuthority };

/**
 * Result of a signing task: a certificate in PEM, plus the private key if the task created a root.
 */
export interface IssuedCertificate {
  readonly certificate: string;
  readonly key?: string;
}

/** Signing task with the ID that its response repeats. */
export interface NumberedTask {
  readonly id: number;
  readonly task: CertificateTask;
}

/** Response to a signing task: the certificate, or an error message. */
export type CertificateAnswer =
  | { readonly id: number; readonly made: IssuedCertificate }
  | { readonly id: number; readonly message: string };

async function perform(task: CertificateTask): Promise<IssuedCertificate> {
  if (task.kind === 'root') return await newRoot(task.nowMs);
  if (task.kind === 'issue') return { certificate: await issue(task.order, task.issuer) };
  return { certificate: await crossSign(task.root, task.by) };
}

async function answer({ id, task }: NumberedTask): Promise<CertificateAnswer> {
  try {
    return { id, made: await perform(task) };
  } catch (error) {
    return { id, message: (error as Error).message };
  }
}

// Flush the compile cache now, because terminating an idle thread does not save the cache.
flushCompileCache();
parentPort?.on('message', (task: NumberedTask) => {
  void answer(task).then((done) => parentPort?.postMessage(done));
});
