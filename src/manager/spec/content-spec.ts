import { z } from 'zod';
import { base64Bytes } from '../../core/base64.ts';
import type { ContentKind, ContentSpec } from '../../core/docker-api.ts';
import { labelsSchema } from './common-spec.ts';
import { invalid } from './manager-error.ts';

export type { ContentKind, ContentSpec };

/** Where the contents of each kind are kept. */
export const CONTENT_TABLES = { secret: 'secrets', config: 'configs' } as const;

/** Both sizes are too large by one byte (swarmkit `api/validation/secrets.go`, `controlapi/config.go`). */
const SIZE_BYTES: Readonly<Record<ContentKind, number>> = {
  secret: 500 * 1024,
  config: 1_000 * 1024,
};
const NAME_LENGTH_MAX = 64;
const NAME = /^[a-zA-Z0-9](?:[a-zA-Z0-9_.-]*[a-zA-Z0-9])?$/;

/** A request to make or change one, of which only the shape is known to be right. */
export interface ContentRequest extends Partial<Omit<ContentSpec, 'Data'>> {
  readonly Data?: unknown;
}

const refusedDriver = (feature: string) =>
  z
    .undefined(`not supported: ${feature}, expected the content itself in Data`)
    .or(z.strictObject({ Name: z.literal('').exactOptional() }))
    .exactOptional();

/** Reads a {@link ContentRequest}. It leaves Data alone: messages about it must not show it. */
export const contentRequestSchema: z.ZodType<ContentRequest> = z.strictObject(
  {
    Name: z.string('expected a string').exactOptional(),
    Labels: labelsSchema.exactOptional(),
    Data: z.unknown().optional(),
    Driver: refusedDriver('there are no secret drivers here'),
    Templating: refusedDriver('there are no templates here'),
  },
  'expected a JSON object',
);

/**
 * Checks a new secret or config.
 *
 * @throws {ManagerError} INVALID, in swarmkit's words (`manager/controlapi/common.go`)
 */
export function readContentSpec(kind: ContentKind, request: ContentRequest): ContentSpec {
  const { Name = '', Labels = {} } = request;
  if (Name === '') throw invalid('name must be provided', 'Name');
  if (Name.length > NAME_LENGTH_MAX || !NAME.test(Name)) {
    throw invalid(
      'invalid name, only 64 [a-zA-Z0-9-_.] characters allowed, and the start and end character must be [a-zA-Z0-9]',
      'Name',
    );
  }
  const Data = readData(request.Data) ?? '';
  const sizeBytes = base64Bytes(Data) ?? 0;
  if (sizeBytes < 1 || sizeBytes >= SIZE_BYTES[kind]) {
    const expected = `must be larger than 0 and less than ${SIZE_BYTES[kind]} bytes`;
    throw invalid(`${kind} data ${expected}`, 'Data');
  }
  return { Name, Labels, Data };
}

/**
 * The data of a request in the form in which it is kept.
 *
 * @returns undefined if there is none
 * @throws {ManagerError} INVALID, in words that do not repeat it
 */
export function readData(data: unknown): string | undefined {
  if (data === undefined || data === '') return undefined;
  // Go's decoder, which the engine has, skips line breaks, too.
  const text = typeof data === 'string' ? data.replaceAll(/[\r\n]/g, '') : undefined;
  if (text === undefined || base64Bytes(text) === undefined) {
    throw invalid('Invalid Data: expected base64 with padding', 'Data');
  }
  return text;
}
