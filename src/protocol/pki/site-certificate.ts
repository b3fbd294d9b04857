/** Public facts of a web site's certificate. */
export interface SiteCertificate {
  /** DNS names in lower case. `*.` stands for exactly one label. */
  readonly names: readonly string[];
  /** Validity period, in milliseconds since the Unix epoch. */
  readonly notBeforeMs: number;
  readonly notAfterMs: number;
}

/** Certificate in a user's secret. Older versions stored none of the optional fields. */
export interface OwnCertificate extends SiteCertificate {
  /** Chain and key in PEM that nodes of any version read, as base64. Absent if the secret is equal. */
  readonly data?: string;
  /** Name of the issuer that the chain lacks, in printable ASCII. */
  readonly missingIssuer?: string;
  /** Type of the key, if some browsers refuse it. */
  readonly rareKey?: string;
}

export interface OwnBundle {
  readonly certificate: OwnCertificate;
  /** True if an older weft can read the secret itself. */
  readonly isPlainPem: boolean;
}

/** Lists the names of which a certificate needs one to serve `host` (RFC 9525 section 6.3). */
export function namesCovering(host: string): string[] {
  return [...new Set([host, host.replace(/^[^.]+\./, '*.')])];
}

export function covers({ names }: SiteCertificate, host: string): boolean {
  return namesCovering(host).some((name) => names.includes(name));
}

export function isValidAt({ notBeforeMs, notAfterMs }: SiteCertificate, nowMs: number): boolean {
  return notBeforeMs <= nowMs && nowMs < notAfterMs;
}
