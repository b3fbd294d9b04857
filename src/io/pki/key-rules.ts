import type { KeyObject } from 'node:crypto';

/** OpenSSL's names of the NIST curves P-256, P-384 and P-521. */
const CURVES: readonly (string | undefined)[] = ['prime256v1', 'secp384r1', 'secp521r1'];
const RSA_BITS_MIN = 2_048;

/** Throws swarmkit's message (`ca/certificates.go`) if the key is weak or unsupported. */
export function requireStrongKey(key: KeyObject): void {
  const { modulusLength = 0, publicExponent, namedCurve } = key.asymmetricKeyDetails ?? {};
  if (key.asymmetricKeyType === 'rsa') {
    if (modulusLength >= RSA_BITS_MIN && publicExponent !== 1n) return;
    throw new Error('unsupported RSA key parameters');
  }
  if (key.asymmetricKeyType === 'ec') {
    if (CURVES.includes(namedCurve)) return;
    throw new Error('unsupported ECDSA key parameters');
  }
  throw new Error('unknown or unsupported certificate public key algorithm');
}
