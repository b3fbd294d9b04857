import * as z from 'zod';
import {
  countSchema,
  cStringSchema,
  flagSchema,
  inAnyCase,
  int64Schema,
  integerSchema,
  labelsSchema,
  nanosecondsSchema,
} from '../../protocol/common-spec.ts';
import type { ContainerSpec } from '../../protocol/docker/container-spec.ts';
import { oneOf } from '../../protocol/http/engine-messages.ts';
import { parseSignal } from './signals.ts';

/** Minimum nonzero duration in a health check, as in Docker. */
const HEALTH_NANOSECONDS_MIN = 1_000_000;

const optionalString = cStringSchema.exactOptional();
const optionalFlag = flagSchema.exactOptional();
const optionalStrings = z.array(cStringSchema).exactOptional();

const healthDuration = nanosecondsSchema
  .refine(
    (duration) => duration === 0 || duration >= HEALTH_NANOSECONDS_MIN,
    'expected 0, or at least one millisecond (1000000 nanoseconds)',
  )
  .exactOptional();

const TESTS = ['NONE', 'CMD', 'CMD-SHELL'];

const healthCheckSchema = z.strictObject({
  Test: z
    .array(cStringSchema)
    .refine(
      ([kind, ...rest]) =>
        kind === undefined ||
        (TESTS.includes(kind) && (kind === 'NONE' ? rest.length === 0 : rest.length > 0)),
      'expected ["NONE"], ["CMD", command, …] or ["CMD-SHELL", command line]',
    )
    .exactOptional(),
  Interval: healthDuration,
  Timeout: healthDuration,
  Retries: countSchema.exactOptional(),
  StartPeriod: healthDuration,
  StartInterval: healthDuration,
});

const mountTypeSchema = oneOf(
  ['bind', 'volume', 'tmpfs', 'npipe', 'cluster', 'image'],
  (given) => `invalid MountType: "${given}"`,
);

const mountSchema = z.strictObject({
  Type: inAnyCase(mountTypeSchema, 'bind').default('bind'),
  Source: optionalString,
  Target: optionalString,
  ReadOnly: optionalFlag,
  Consistency: optionalString,
  BindOptions: z
    .strictObject({
      Propagation: inAnyCase(
        z.enum(
          ['private', 'rprivate', 'shared', 'rshared', 'slave', 'rslave', ''],
          'expected a propagation such as "rprivate"',
        ),
      ).exactOptional(),
      NonRecursive: optionalFlag,
      CreateMountpoint: optionalFlag,
      ReadOnlyNonRecursive: optionalFlag,
      ReadOnlyForceRecursive: optionalFlag,
    })
    .exactOptional(),
  VolumeOptions: z
    .strictObject({
      NoCopy: optionalFlag,
      Labels: labelsSchema.exactOptional(),
      DriverConfig: z
        .strictObject({ Name: optionalString, Options: labelsSchema.exactOptional() })
        .exactOptional(),
      Subpath: optionalString,
    })
    .exactOptional(),
  ImageOptions: z.strictObject({ Subpath: optionalString }).exactOptional(),
  TmpfsOptions: z
    .strictObject({
      SizeBytes: int64Schema(0).exactOptional(),
      Mode: countSchema.exactOptional(),
      Options: z.array(z.array(cStringSchema).min(1).max(2)).exactOptional(),
    })
    .exactOptional(),
  ClusterOptions: z.strictObject({}).exactOptional(),
});

/** Schema of a UID or GID, written as a decimal string. */
const idSchema = z
  .string('expected a number in a string, such as "0"')
  .regex(/^\d{0,10}$/, 'expected a number in a string, such as "0"')
  .refine((text) => Number(text) < 2 ** 32 - 1, 'expected less than 4294967295')
  .exactOptional();

const fileTargetSchema = z.strictObject({
  Name: optionalString,
  UID: idSchema,
  GID: idSchema,
  Mode: countSchema.max(0xffff_ffff, 'expected permission bits').exactOptional(),
});

const referenceSchema = cStringSchema.min(1, 'expected a non-empty string');

const secretReferenceSchema = z.strictObject({
  SecretID: referenceSchema,
  SecretName: referenceSchema,
  File: fileTargetSchema.exactOptional(),
});

const configReferenceSchema = z.strictObject({
  ConfigID: referenceSchema,
  ConfigName: referenceSchema,
  File: fileTargetSchema.exactOptional(),
  Runtime: z.strictObject({}).exactOptional(),
});

const privilegesSchema = z.strictObject({
  CredentialSpec: z
    .strictObject({ Config: optionalString, File: optionalString, Registry: optionalString })
    .exactOptional(),
  SELinuxContext: z
    .strictObject({
      Disable: optionalFlag,
      User: optionalString,
      Role: optionalString,
      Type: optionalString,
      Level: optionalString,
    })
    .exactOptional(),
  Seccomp: z
    .strictObject({
      Mode: z
        .enum(
          ['default', 'unconfined', 'custom', ''],
          'expected "default", "unconfined" or "custom"',
        )
        .exactOptional(),
      Profile: optionalString,
    })
    .exactOptional(),
  AppArmor: z
    .strictObject({
      Mode: z.enum(['default', 'disabled', ''], 'expected "default" or "disabled"').exactOptional(),
    })
    .exactOptional(),
  NoNewPrivileges: optionalFlag,
});

const ulimitSchema = z.strictObject({
  Name: z.string('expected a string').regex(/^[a-z]+$/, 'expected a name such as "nofile"'),
  Soft: int64Schema(-1).default(0),
  Hard: int64Schema(-1).default(0),
});

/** Checks each field separately, but no rules between fields. */
export const containerSpecSchema: z.ZodType<ContainerSpec> = z.strictObject({
  Image: optionalString,
  Labels: labelsSchema.exactOptional(),
  Command: optionalStrings,
  Args: optionalStrings,
  Hostname: optionalString,
  Env: z.array(cStringSchema.regex(/^[^=]+/, 'expected NAME=value, or NAME')).exactOptional(),
  Dir: optionalString,
  User: optionalString,
  Groups: optionalStrings,
  Privileges: privilegesSchema.exactOptional(),
  TTY: optionalFlag,
  OpenStdin: optionalFlag,
  ReadOnly: optionalFlag,
  Mounts: z.array(mountSchema).exactOptional(),
  StopSignal: z
    .string('expected a signal name')
    .refine(
      (signal) => signal === '' || parseSignal(signal) !== undefined,
      'expected a signal such as SIGTERM',
    )
    .exactOptional(),
  StopGracePeriod: nanosecondsSchema.exactOptional(),
  Healthcheck: healthCheckSchema.exactOptional(),
  Hosts: z
    .array(cStringSchema.regex(/^\S+\s+\S/, 'expected an address and a name'))
    .exactOptional(),
  DNSConfig: z
    .strictObject({
      Nameservers: optionalStrings,
      Search: optionalStrings,
      Options: optionalStrings,
    })
    .exactOptional(),
  Secrets: z.array(secretReferenceSchema).exactOptional(),
  Configs: z.array(configReferenceSchema).exactOptional(),
  OomScoreAdj: integerSchema
    .min(-1_000, 'expected -1000 or more')
    .max(1_000, 'expected 1000 at most')
    .exactOptional(),
  Isolation: inAnyCase(
    z.enum(['default', 'process', 'hyperv', ''], 'expected "default", "process" or "hyperv"'),
  ).exactOptional(),
  Init: optionalFlag,
  Sysctls: labelsSchema.exactOptional(),
  CapabilityAdd: optionalStrings,
  CapabilityDrop: optionalStrings,
  Ulimits: z.array(ulimitSchema).exactOptional(),
});
