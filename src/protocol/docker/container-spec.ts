// Import only types from this file, except where specs are validated: it builds large schemas.
import * as z from 'zod';
import type { Infer, WithoutDefaults } from '../../core/schemas.ts';
import {
  countSchema,
  cStringSchema,
  flagSchema,
  inAnyCase,
  int64Schema,
  integerSchema,
  labelsSchema,
  nanosecondsSchema,
  variableSchema,
} from '../common-spec.ts';
import { oneOf } from '../http/engine-messages.ts';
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
  /** `['NONE']`, `['CMD', …argv]` or `['CMD-SHELL', line]`. Empty selects the image's check. */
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

const mountShape = z.strictObject({
  Type: inAnyCase(mountTypeSchema, 'bind').default('bind'),
  Source: optionalString,
  Target: optionalString,
  ReadOnly: optionalFlag,
  Consistency: optionalString,
  BindOptions: z
    .strictObject({
      Propagation: inAnyCase<string>(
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

const mountSchema: z.ZodType<Mount> = mountShape;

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
export const containerSpecSchema = z.strictObject({
  /** A task that runs as a plain host process ignores it, and runs `Command` and `Args`. */
  Image: optionalString,
  Labels: labelsSchema.exactOptional(),
  Command: optionalStrings,
  Args: optionalStrings,
  Hostname: optionalString,
  /** Environment variables as `NAME=value`. A bare `NAME` unsets the image's variable. */
  Env: z.array(variableSchema).exactOptional(),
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
  /** Delay between the stop signal and SIGKILL, in nanoseconds. */
  StopGracePeriod: nanosecondsSchema.exactOptional(),
  Healthcheck: healthCheckSchema.exactOptional(),
  /** Extra lines for the container's /etc/hosts, in the form `address name…`. */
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

/** Container or process that a task runs (Docker `TaskSpec.ContainerSpec`). */
export type ContainerSpec = Infer<typeof containerSpecSchema>;
/** Docker's `HealthConfig`. Durations are in nanoseconds, and 0 selects the default. */
export type HealthConfig = Infer<typeof healthCheckSchema>;
export type Mount = WithoutDefaults<Infer<typeof mountShape>, 'Type'>;
/** File of a secret or config in a container. `UID` and `GID` are decimal numbers. */
export type FileTarget = Infer<typeof fileTargetSchema>;
export type SecretReference = Infer<typeof secretReferenceSchema>;
/** A config that a container uses: as a file, or as its credential spec (`Runtime`). */
export type ConfigReference = Infer<typeof configReferenceSchema>;
export type Privileges = Infer<typeof privilegesSchema>;
/** Soft and hard resource limit, as in setrlimit(2). The value -1 means unlimited. */
export type Ulimit = Infer<typeof ulimitSchema>;
