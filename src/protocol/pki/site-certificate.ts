/** Public facts of a web site's certificate. */
export interface SiteCertificate {
  /** DNS names in lower case. `*.` stands for exactly one label. */
  readonly names: readonly string[];
  /** Validity period, in milliseconds since the Unix epoch. */
  readonly notBeforeMs: number;
  readonly notAfterMs: number;
}

/** Lists the names of which a certificate needs one to serve `host` (RFC 9525 section 6.3). */
export function namesCovering(host: string): string[] {
  return [...new Set([host, host.replace(/^[^.]+\./, '*.')])];
}

export function isValidAt({ notBeforeMs, notAfterMs }: SiteCertificate, nowMs: number): boolean {
  return notBeforeMs <= nowMs && nowMs < notAfterMs;
}
