import type { MiddlewareHandler } from 'hono';
import { invalid } from '../spec/manager-error.ts';

/**
 * Lets requests through whose body is JSON by its `Content-Type`, and UTF-8 by its bytes; requests
 * without a body pass (moby `daemon/server/httputils`, `CheckForJSON`). Bytes that are no UTF-8 would
 * become other characters than were meant.
 */
export const requireJson: MiddlewareHandler = async (c, next) => {
  if (c.req.raw.body !== null) {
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
