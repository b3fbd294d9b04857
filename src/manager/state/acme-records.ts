// Records of ACME. They have private keys, so no response, event or log shows them.

import type { AcmeProblem, NameSighting, RenewalAdvice } from '../../protocol/pki/acme.ts';
import type { SiteCertificate } from '../../protocol/pki/site-certificate.ts';

/** Failed attempts in a row. */
export interface AcmeFailure extends Pick<AcmeProblem, 'type' | 'detail'> {
  readonly count: number;
  readonly retryAtMs: number;
  /** End of the CA's limits, before which even a user cannot ask for another attempt. */
  readonly earliestAtMs: number;
  /** Times of the last failed validations, oldest first. BOUNDED by their hourly limit. */
  readonly validationsAtMs: readonly number[];
  /** The leader's own check of the name, with which it compares later ones. */
  readonly seen?: NameSighting;
  /** Times at which a change of `seen` has ended the back-off. BOUNDED by their daily limit. */
  readonly changesAtMs?: readonly number[];
}

/** Account at one CA. BOUNDED by the directories that the cluster has used. */
export interface AcmeAccountRecord {
  /** URL of the directory. */
  readonly id: string;
  readonly key: string;
  readonly thumbprint: string;
  /** The CA's URL of the account, and the contact that it knows. Absent until it is registered. */
  readonly registered?: { readonly url: string; readonly email?: string };
  /** Failure that holds up all orders. */
  readonly failure?: AcmeFailure;
}

/** Certificate of one host name, and the work on the next. */
export interface CertificateRecord {
  /** Host name. */
  readonly id: string;
  readonly issued?: IssuedCertificate;
  /** Directory to which `order` and `failure` apply. */
  readonly directory: string;
  /**
   * Order in progress. Without `url`, the CA may have it, but its answer is not stored.
   * `token` is that of the challenge, if the host's tasks get the other challenges.
   */
  readonly order?: { readonly key: string; readonly url?: string; readonly token?: string };
  readonly failure?: AcmeFailure;
}

export interface IssuedCertificate extends SiteCertificate {
  /** ID of the content, which is new for each certificate. */
  readonly id: string;
  /** Chain and key in PEM, as base64. */
  readonly data: string;
  readonly directory: string;
  /** Absent if an older weft has stored the certificate. */
  readonly obtainedAtMs?: number;
  /** 0 if a user has asked for the renewal. */
  readonly renewAtMs: number;
  /** The CA's window, in which `renewAtMs` was chosen. */
  readonly window?: RenewalAdvice['window'];
  /** Time at which to ask for the window again. Absent until the first request. */
  readonly adviceAtMs?: number;
}
