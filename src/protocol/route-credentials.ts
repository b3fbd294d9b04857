/** Pattern of the hashes that htpasswd writes, also with the doubled dollars of Compose. */
const HASH = /^(?:\$\$?(?:apr1|[156y]|2[abxy]?)\$|\{(?:S?SHA\d*|S?MD5|CRYPT|PLAIN)\})/;
const USERS_MAX = 1_000;

/**
 * Reads the lines `USER:PASSWORD` of a route's secret, and skips empty ones and comments.
 *
 * @throws {RangeError} with the number of an invalid line. It never quotes the text.
 */
export function parseCredentials(data: Uint8Array): string[] {
  const encoding = data[0] === 0xff && data[1] === 0xfe ? 'utf-16le' : 'utf-8';
  const lines = new TextDecoder(encoding).decode(data).split(/\r\n?|\n/);
  const credentials = lines.flatMap((line, at) => {
    if (/^\s*(?:#|$)/.test(line)) return [];
    const [, password] = /^[^:\s\p{C}][^:\p{C}]*:(\P{C}+)$/u.exec(line) ?? [];
    // A byte that is not UTF-8 has become U+FFFD, which no browser would send.
    if (password === undefined || line.includes('\ufffd')) {
      throw new RangeError(
        `line ${at + 1} is invalid, expected USER:PASSWORD in UTF-8, without indentation`,
      );
    }
    if (!HASH.test(password)) return line;
    throw new RangeError(`line ${at + 1} has a hash of htpasswd, expected the password itself`);
  });
  if (credentials.length > 0 && credentials.length <= USERS_MAX) return credentials;
  throw new RangeError(
    `it has ${credentials.length} users, expected 1 to ${USERS_MAX} lines USER:PASSWORD`,
  );
}
