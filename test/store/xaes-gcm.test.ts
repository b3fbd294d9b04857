import { createHash } from 'node:crypto';
import { test } from 'tap';
import { XaesGcm } from '../../src/store/xaes-gcm.ts';

const NONCE = Buffer.from('ABCDEFGHIJKLMNOPQRSTUVWX');
const PLAINTEXT = Buffer.from('XAES-256-GCM');

test('XaesGcm reproduces the test vectors of c2sp.org/XAES-256-GCM', (t) => {
  for (const [byte, data, ciphertext] of [
    [1, '', 'ce546ef63c9cc60765923609b33a9a1974e96e52daf2fcf7075e2271'],
    [3, 'c2sp.org/XAES-256-GCM', '986ec1832593df5443a179437fd083bf3fdb41abd740a21f71eb769d'],
  ] as const) {
    const xaes = new XaesGcm(new Uint8Array(32).fill(byte));
    const sealed = xaes.encrypt(NONCE, PLAINTEXT, Buffer.from(data));
    t.equal(sealed.toString('hex'), ciphertext);
    t.same(xaes.decrypt(NONCE, sealed, Buffer.from(data)), PLAINTEXT);
  }
  t.end();
});

test("XaesGcm reproduces the specification's hash of 10,000 random cases", (t) => {
  // Each case has a 32-byte key, a 24-byte nonce, and two length-prefixed strings of up to 255
  // bytes.
  const caseBytesMax = 32 + 24 + 2 * 256;
  const random = createHash('shake128', { outputLength: 10_000 * caseBytesMax }).digest();
  t.equal(random.toString('hex', 0, 16), '7f9c2ba4e88f827d616045507605853e');
  let at = 0;
  const take = (length: number): Buffer => {
    at += length;
    return random.subarray(at - length, at);
  };
  const takeText = (): Buffer => take(take(1)[0] ?? 0);
  const hash = createHash('shake128', { outputLength: 32 });
  let unopened = 0;
  for (let run = 0; run < 10_000; run += 1) {
    const xaes = new XaesGcm(take(32));
    const nonce = take(24);
    const plaintext = takeText();
    const data = takeText();
    const ciphertext = xaes.encrypt(nonce, plaintext, data);
    hash.update(ciphertext);
    if (xaes.decrypt(nonce, ciphertext, data)?.equals(plaintext) !== true) unopened += 1;
  }
  t.equal(hash.digest('hex'), 'e6b9edf2df6cec60c8cbd864e2211b597fb69a529160cd040d56c0c210081939');
  t.equal(unopened, 0);
  t.end();
});

test('XaesGcm rejects modified or truncated messages, a wrong key and wrong associated data', (t) => {
  const xaes = new XaesGcm(new Uint8Array(32).fill(1));
  const data = Buffer.from('here');
  const sealed = xaes.seal(PLAINTEXT, data);
  t.same(xaes.open(sealed, data), PLAINTEXT);
  t.notSame(xaes.seal(PLAINTEXT, data), sealed, 'each seal has a nonce of its own');
  t.equal(xaes.open(sealed, Buffer.from('there')), undefined);
  t.equal(new XaesGcm(new Uint8Array(32).fill(2)).open(sealed, data), undefined);
  for (let length = 0; length < sealed.length; length += 1) {
    const changed = Buffer.from(sealed);
    changed[length] = (changed[length] ?? 0) ^ 1;
    t.equal(xaes.open(changed, data), undefined, `byte ${length} is modified`);
    t.equal(xaes.open(sealed.subarray(0, length), data), undefined, `${length} bytes are left`);
  }
  t.end();
});
