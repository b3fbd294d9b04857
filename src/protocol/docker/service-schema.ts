import * as z from 'zod';
import type { Infer, WithoutDefaults } from '../../core/schemas.ts';
import {
  aliasSchema,
  countSchema,
  cStringSchema,
  inAnyCase,
  int64Schema,
  integerSchema,
  labelsSchema,
  nameSchema,
  nanosecondsSchema,
  uint64Schema,
} from '../common-spec.ts';
import { constraintProblem } from '../constraints.ts';
import { unsupportedField } from '../http/closed-object.ts';
import { oneOf, refusedAs } from '../http/engine-messages.ts';
import { containerSpecSchema } from './container-spec.ts';

/** Maximum number of replicas. More are probably a typo, and would fit into no subnet. */
const REPLICAS_MAX = 65_536;
/** Maximum `MaxAttempts`, which bounds the restart history that each task stores. */
const ATTEMPTS_MAX = 1_000;
/** Maximum number of ports per service. A status report has the same limit per task. */
const PORTS_MAX = 1_000;

const portSchema = z
  .number('expected a port number')
  .int('expected a whole number')
  .max(65_535, 'expected a port of 65535 at most');

const portConfigSchema = z.strictObject({
  Name: z.string('expected a string').exactOptional(),
  Protocol: inAnyCase(
    z.enum(['tcp', 'udp'], 'expected "tcp" or "udp": the mesh carries no other protocol'),
    'tcp',
  ).default('tcp'),
  TargetPort: portSchema.min(1, 'expected a port of 1 or more'),
  /** A published port of 0 requests an automatically assigned port number. */
  PublishedPort: portSchema.min(0, 'expected a port of 1 or more, or 0 for any').default(0),
  /** `ingress` publishes on every node through the routing mesh, `host` on the tasks' nodes. */
  PublishMode: inAnyCase(
    z.enum(['ingress', 'host'], 'expected "ingress" or "host"'),
    'ingress',
  ).default('ingress'),
});

const endpointSpecSchema = z.strictObject({
  /** Resolution mode of the service's name. The default is `vip`. */
  Mode: oneOf(
    ['vip', 'dnsrr', ''],
    (given) => `invalid resolution mode: "${given}"`,
  ).exactOptional(),
  Ports: z
    .array(portConfigSchema)
    .max(PORTS_MAX, `expected ${PORTS_MAX} ports at most`)
    .exactOptional(),
});

const restartPolicySchema = z.strictObject({
  /** Condition under which an exited task is restarted. The default is `any`. */
  Condition: oneOf(
    ['none', 'on-failure', 'any', ''],
    (given) => `invalid RestartCondition: "${given}"`,
  ).exactOptional(),
  Delay: nanosecondsSchema.exactOptional(),
  /** Maximum number of attempts to restart a task. 0 means unlimited. */
  MaxAttempts: countSchema.max(ATTEMPTS_MAX, `expected ${ATTEMPTS_MAX} at most`).exactOptional(),
  /** Period in which restarts count toward `MaxAttempts`. 0 means unlimited. */
  Window: nanosecondsSchema.exactOptional(),
});

const placementSchema = z.strictObject({
  Constraints: z
    .array(
      z.string('expected a string').superRefine((text, context) => {
        const problem = constraintProblem(text);
        if (problem === undefined) return;
        const { words, expected } = problem;
        context.addIssue({
          code: 'custom',
          message: expected,
          params: refusedAs('UNCODED', () => words),
        });
      }),
    )
    .exactOptional(),
  /** Spread of tasks over the values of labels such as `node.labels.zone`, most important first. */
  Preferences: z
    .array(
      z.strictObject({
        Spread: z
          .strictObject({ SpreadDescriptor: z.string('expected a string').default('') })
          .exactOptional(),
      }),
    )
    .exactOptional(),
  /** Maximum number of the service's tasks per node. 0 means unlimited. */
  MaxReplicas: uint64Schema.exactOptional(),
  /** The docker CLI reads the image's supported platforms from the registry and sends them here. */
  Platforms: z
    .array(
      z.strictObject({
        Architecture: z.string('expected a string').exactOptional(),
        OS: z.string('expected a string').exactOptional(),
      }),
    )
    .exactOptional(),
});

const networkAttachmentSchema = z.strictObject({
  /** ID of the network. A request may give the network's name instead. */
  Target: z.string('expected the id or name of a network').min(1, 'expected an id or a name'),
  Aliases: z.array(aliasSchema).exactOptional(),
  DriverOpts: labelsSchema.exactOptional(),
});

const kindSchema = cStringSchema.min(1, 'expected a kind, such as "gpu"');

const genericResourceSchema = z
  .strictObject({
    DiscreteResourceSpec: z
      .strictObject({ Kind: kindSchema, Value: int64Schema(0) })
      .exactOptional(),
    NamedResourceSpec: z
      .strictObject({ Kind: kindSchema, Value: cStringSchema.min(1, 'expected a name') })
      .exactOptional(),
  })
  .refine(
    (resource) => Object.keys(resource).length === 1,
    'expected either DiscreteResourceSpec or NamedResourceSpec',
  );

const resourcesSchema = z.strictObject({
  Limits: z
    .strictObject({
      NanoCPUs: int64Schema(0).exactOptional(),
      MemoryBytes: int64Schema(0).exactOptional(),
      Pids: int64Schema(-1).exactOptional(),
    })
    .exactOptional(),
  Reservations: z
    .strictObject({
      NanoCPUs: int64Schema(0).exactOptional(),
      MemoryBytes: int64Schema(0).exactOptional(),
      GenericResources: z.array(genericResourceSchema).exactOptional(),
    })
    .exactOptional(),
  /** Maximum swap usage, which requires a memory limit. -1 means unlimited. */
  SwapBytes: int64Schema(-1).exactOptional(),
  /** Swappiness from 0 to 100. -1 selects the host's setting. */
  MemorySwappiness: integerSchema
    .min(-1, 'expected -1 or more')
    .max(100, 'expected 100 at most')
    .exactOptional(),
});

const taskSpecSchema = z.strictObject(
  {
    PluginSpec: unsupportedField('expected a ContainerSpec: services cannot install plugins'),
    NetworkAttachmentSpec: unsupportedField('expected a ContainerSpec'),
    ContainerSpec: containerSpecSchema,
    Resources: resourcesSchema.exactOptional(),
    RestartPolicy: restartPolicySchema.exactOptional(),
    Placement: placementSchema.exactOptional(),
    Networks: z.array(networkAttachmentSchema).exactOptional(),
    LogDriver: z
      .strictObject({ Name: cStringSchema.exactOptional(), Options: labelsSchema.exactOptional() })
      .exactOptional(),
    /** Counter behind `docker service update --force`. A change replaces all tasks. */
    ForceUpdate: uint64Schema.exactOptional(),
    Runtime: z.enum(['container', ''], 'expected "container"').exactOptional(),
  },
  'expected an object',
);

const failureActionWords = (given: string): string => `unrecognized update failure action ${given}`;

const updateConfigShape = {
  /** An update parallelism of 0 replaces all tasks at once. Docker reads an absent value as 0. */
  Parallelism: uint64Schema.default(0),
  /** Delay between two batches of replicas. */
  Delay: nanosecondsSchema.exactOptional(),
  /** Period during which a rolling update monitors each new task for failure. */
  Monitor: nanosecondsSchema.exactOptional(),
  /** Share of the replicas that may fail before `FailureAction` applies. */
  MaxFailureRatio: z
    .number('expected a number from 0 to 1')
    .refine((ratio) => ratio >= 0 && ratio <= 1, {
      error: 'expected a number from 0 to 1',
      params: refusedAs(
        'INVALID',
        () => 'TaskSpec: update-maxfailureratio cannot be less than 0 or bigger than 1',
      ),
    })
    .exactOptional(),
  Order: oneOf(
    ['stop-first', 'start-first', ''],
    (given) => `unrecognized update order ${given}`,
  ).exactOptional(),
};

const updateSchema = z.strictObject({
  ...updateConfigShape,
  FailureAction: oneOf(['pause', 'continue', 'rollback', ''], failureActionWords).exactOptional(),
});

type UpdateConfig = WithoutDefaults<Infer<typeof updateSchema>, 'Parallelism'>;
const updateConfigSchema: z.ZodType<UpdateConfig> = updateSchema;

const rollbackConfigSchema: z.ZodType<UpdateConfig> = z.strictObject({
  ...updateConfigShape,
  FailureAction: oneOf(['pause', 'continue', ''], failureActionWords).exactOptional(),
});

const replicasSchema = countSchema
  .max(REPLICAS_MAX, `expected ${REPLICAS_MAX} at most`)
  .exactOptional();

const modeSchema = z
  .strictObject({
    Replicated: z.strictObject({ Replicas: replicasSchema }).exactOptional(),
    Global: z.strictObject({}).exactOptional(),
    ReplicatedJob: z
      .strictObject({
        /** Maximum number of the job's tasks that run at once. The default is 1. */
        MaxConcurrent: replicasSchema,
        /** Number of tasks that must complete to finish the job. The default is `MaxConcurrent`. */
        TotalCompletions: replicasSchema,
      })
      .exactOptional(),
    GlobalJob: z.strictObject({}).exactOptional(),
  })
  .refine(
    (mode) => Object.keys(mode).length <= 1,
    'expected one of Replicated, Global, ReplicatedJob and GlobalJob',
  );

/** service-rules.ts checks the rules that involve several fields. */
export const serviceSpecSchema = z.strictObject(
  {
    Name: nameSchema.or(z.literal('')).exactOptional(),
    Labels: labelsSchema.exactOptional(),
    TaskTemplate: taskSpecSchema,
    Mode: modeSchema.exactOptional(),
    UpdateConfig: updateConfigSchema.exactOptional(),
    RollbackConfig: rollbackConfigSchema.exactOptional(),
    /** Deprecated location of `TaskTemplate.Networks`, which old clients still use. */
    Networks: z.array(networkAttachmentSchema).exactOptional(),
    EndpointSpec: endpointSpecSchema.exactOptional(),
  },
  'expected a JSON object',
);
