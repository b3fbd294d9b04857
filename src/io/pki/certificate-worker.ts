import { flushCompileCache } from 'node:module';
import { parentPort } from 'node:worker_threads';
import { errorText } from '../../core/error-text.ts';
import type { CertificateOrder, RootAuthority } from '../../pki/authority.ts';
import { crossSign, issue, newRoot } from './certificate-signing.ts';

/**
 * Operation for the certificate signing thread: create a root CA, issue a node certificate, or
 * cross-sign a root CA.
 */
export type CertificateTask =
  | { readonly kind: 'root'; readonly nowMs: number }
  | { readonly kind: 'issue'; readonly order: CertificateOrder; readonly issuer: RootAuthority }
  | { readonly kind: 'cross-sign'; readonly root: RootAuthority; readonly by: RootAuthority };

/**
 * Result of a certificate signing operation: the certificate in PEM, plus the private key if the
 * operation created a root CA.
 */
export interface IssuedCertificate {
  readonly certificate: string;
  readonly key?: string;
}

/** Request to the certificate signing thread. The response carries the same ID. */
export interface NumberedTask {
  readonly id: number;
  readonly task: CertificateTask;
}

/** Response of the certificate signing thread: the certificate, or an error message. */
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
    return { id, message: errorText(error) };
  }
}

// Save the Node.js compile cache now. The idle thread is later terminated, which does not save the
// cache.
flushCompileCache();
parentPort?.on('message', (task: NumberedTask) => {
  void answer(task).then((done) => parentPort?.postMessage(done));
});
