import { z } from 'zod';
import { base64Bytes } from '../../core/base64.ts';
import type { ContentKind, ContentSpec } from '../../core/docker-api.ts';
import { labelsSchema } from './common-spec.ts';
import { invalid } from './manager-error.ts';

/** Names of the cluster store tables that hold secrets and configs. */
export const CONTENT_TABLES = { secret: 'secrets', config: 'configs' } as const;

/**
 * Size limits of secrets and configs, in bytes. The data must be smaller than the limit (swarmkit
 * `api/validation/secrets.go`, `controlapi/config.go`).
 */
const SIZE_BYTES: Readonly<Record<ContentKind, number>> = {
  secret: 500 * 1024,
  config: 1_000 * 1024,
};
const NAME_LENGTH_MAX = 64;
const NAME = /^[a-zA-Z0-9](?:[a-zA-Z0-9_.-]*[a-zA-Z0-9])?$/;

/** Request to create or update a secret or config, before validation of its name and data. */
export interface ContentRequest extends Partial<Omit<ContentSpec, 'Data'>> {
  readonly Data?: unknown;
}

const refusedDriver = (feature: string) =>
  z
    .undefined(`not supported: ${feature}, expected the content itself in Data`)
    .or(z.strictObject({ Name: z.literal('').exactOptional() }))
    .exactOptional();

/**
 * Schema of a request to create or update a secret or config. Does not validate `Data`, because the
 * schema's error messages could quote a secret.
 */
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
 * Validates a new secret or config and returns its spec (swarmkit `manager/controlapi/common.go`).
 *
 * @throws {ManagerError} INVALID if the name or the data is invalid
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
 * Validates the base64 data of a secret or config, and removes line breaks.
 *
 * @returns undefined if the data is absent or empty
 * @throws {ManagerError} INVALID if the data is not base64. The message does not quote the data.
 */
export function readData(data: unknown): string | undefined {
  if (data === undefined || data === '') return undefined;
  // Remove line breaks, which the Docker Engine's base64 decoder also skips.
  const text = typeof data === 'string' ? data.replaceAll(/[\r\n]/g, '') : undefined;
  if (text === undefined || base64Bytes(text) === undefined) {
    throw invalid('Invalid Data: expected base64 with padding', 'Data');
  }
  return text;
}
