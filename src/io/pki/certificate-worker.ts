import { errorText } from '../../core/coded-error.ts';
import { Serial } from '../../core/serial.ts';
import type { CertificateOrder, RootAuthority } from '../../protocol/pki/authority.ts';
import { serveRequests } from '../threads/serve-requests.ts';
import { crossSign, issue, newPlaceholder, newRoot } from './certificate-signing.ts';

export type CertificateTask =
  | { readonly kind: 'root' | 'placeholder'; readonly nowMs: number }
  | { readonly kind: 'issue'; readonly order: CertificateOrder; readonly issuer: RootAuthority }
  | { readonly kind: 'cross-sign'; readonly root: RootAuthority; readonly by: RootAuthority };

/** Certificate in PEM, plus the private key of a self-signed one. */
export interface IssuedCertificate {
  readonly certificate: string;
  readonly key?: string;
}

/** Response of the certificate signing thread: the certificate, or an error message. */
export type CertificateAnswer = { readonly made: IssuedCertificate } | { readonly message: string };

async function perform(task: CertificateTask): Promise<IssuedCertificate> {
  if (task.kind === 'issue') return { certificate: await issue(task.order, task.issuer) };
  if (task.kind === 'cross-sign') return { certificate: await crossSign(task.root, task.by) };
  return await (task.kind === 'root' ? newRoot : newPlaceholder)(task.nowMs);
}

async function answer(task: CertificateTask): Promise<CertificateAnswer> {
  try {
    return { made: await perform(task) };
  } catch (error) {
    return { message: errorText(error) };
  }
}

// Interleaved requests would all end as late as the last one.
const turns = new Serial();
serveRequests((task: CertificateTask) => turns.run(() => answer(task)));
