import { flushCompileCache } from 'node:module';
import { parentPort } from 'node:worker_threads';
import type { CertificateOrder, RootAuthority } from '../../pki/authority.ts';
import { crossSign, issue, newRoot } from './certificate-signing.ts';

/** What the certificate thread is asked for. */
export type CertificateTask =
  | { readonly kind: 'root'; readonly nowMs: number }
  | { readonly kind: 'issue'; readonly order: CertificateOrder; readonly issuer: RootAuthority }
  | { readonly kind: 'cross-sign'; readonly root: RootAuthority; readonly by: RootAuthority };

/** What was made: a certificate in PEM, and the key of a new root. */
export interface IssuedCertificate {
  readonly certificate: string;
  readonly key?: string;
}

/** A task, by a number that its answer has too. */
export interface NumberedTask {
  readonly id: number;
  readonly task: CertificateTask;
}

/** What became of a task: `message` says why there is no certificate. */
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

// The thread is terminated when it is idle, which keeps nothing of what was compiled for the next one.
flushCompileCache();
parentPort?.on('message', (task: NumberedTask) => {
  void answer(task).then((done) => parentPort?.postMessage(done));
});
