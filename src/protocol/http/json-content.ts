import type { MiddlewareHandler } from 'hono';
import { mayHaveBody } from './body-limit.ts';
import { invalid } from './manager-error.ts';

/**
 * Middleware that refuses a body unless it is valid UTF-8 with `Content-Type: application/json`
 * (moby `daemon/server/httputils`, `CheckForJSON`). Requests without a body pass. Decoding invalid
 * UTF-8 would silently change characters.
 */
export const requireJson: MiddlewareHandler = async (c, next) => {
  if (mayHaveBody(c.req)) {
    const bytes = await c.req.arrayBuffer();
    if (bytes.byteLength > 0) {
      checkMediaType(c.req.header('content-type'));
      checkUtf8(bytes);
    }
  }
  await next();
};

function checkMediaType(header: string | undefined): void {
  const given = header ?? '';
  if (given.split(';')[0]?.trim().toLowerCase() === 'application/json') return;
  throw invalid(
    `unsupported Content-Type header (${given}): must be 'application/json'`,
    'Content-Type',
  );
}

function checkUtf8(bytes: ArrayBuffer): void {
  try {
    new TextDecoder('utf-8', { fatal: true }).decode(bytes);
  } catch (cause) {
    throw invalid('Cannot read the request body as JSON: it is not UTF-8', undefined, cause);
  }
}
