import * as z from 'zod';
import { flag, type Infer, lazy, lazyObject, optional, text, texts } from '../../core/schemas.ts';
import { closedObject } from '../http/closed-object.ts';
import { DENY_BY_DEFAULT_SYNTAX } from '../options/network-options.ts';
import type { ApiRoutes, Output } from '../route.ts';
import { nameParameter } from './query-parameters.ts';

export type ListedRule = Infer<typeof ruleSchema>;
const ruleSchema = lazyObject(() => ({
  name: text.describe('Name that flows, captures and metrics show.'),
  to: text.describe("Protected service, or `network:NAME` for a network's default."),
  action: z.enum(['allow', 'deny']),
  from: text,
  ports: text.describe('Ports and protocol, or `all`.'),
  mode: z.enum(['enforced', 'trial']),
  isUnmatched: flag.describe(
    'True if no service or network has the name in `from`, or if it is the HTTP proxy.',
  ),
}));

/** Result for the part of the traffic that one rule decides. */
export type RuleOutcome = Infer<typeof outcomeSchema>;
const outcomeSchema = lazyObject(() => ({
  networks: texts,
  traffic: texts.describe('Ports and protocols of this part, such as `5432/tcp` and `ping`.'),
  isAllowed: flag,
  rule: optional(text, 'Deciding rule. Absent if no rule matches, which allows the traffic.'),
  beats: texts.describe("Less specific entries of the service's lists that match, too."),
  trial: optional(
    z.object({ isAllowed: flag, rule: text.optional() }),
    'Result of the rules on trial. Absent if it equals the enforced result.',
  ),
}));

export type RuleQuery = Infer<typeof RULE_ROUTES.RulesCheck.query>;
export type RuleCheck = Output<typeof RULE_ROUTES.RulesCheck>;

export const RULE_ROUTES = {
  Rules: {
    request: 'GET /weft/rules',
    summary: 'List the traffic rules that this node enforces',
    query: lazyObject(() => ({
      service: optional(nameParameter, 'Name or ID of the protected service.'),
    })),
    output: lazyObject(() => ({ rules: z.array(ruleSchema) })),
    returns: 'The rules of each service, in order of precedence, and the defaults of networks.',
    errors: ['NotFound', 'NotAManager'],
  },
  RulesCheck: {
    request: 'GET /weft/rules/check',
    summary: 'Explain whether a client may reach a service',
    query: lazyObject(() => ({
      from: nameParameter.describe('Service, task, container, address, `outside` or `hosts`.'),
      to: nameParameter.describe('Name or ID of the service.'),
      ports: optional(text, 'Such as `5432`, `53/udp` or `ping`. Default: all traffic.'),
    })),
    output: lazyObject(() => ({
      result: z
        .enum(['allowed', 'refused', 'partly', 'unreachable'])
        .describe('`unreachable` if the client and the service share no network.'),
      outcomes: z.array(outcomeSchema),
      explanation: texts,
      command: optional(text, 'Shell command that refuses allowed traffic, or allows any other.'),
      composeEdit: optional(
        text,
        "The command's change in a Compose file, if a stack's next deployment would undo it.",
      ),
    })),
    returns: 'The result, its deciding rules, and a command that reverses the result.',
    errors: ['NotFound', 'NotAManager'],
  },
} as const satisfies ApiRoutes;

export const NETWORK_ROUTES = {
  NetworkUpdate: {
    request: 'POST /weft/networks/:id/update',
    summary:
      'Make a network attachable, or set whether it refuses the flows that no traffic rule allows',
    id: 'ID or name of the network.',
    body: lazy(() =>
      closedObject({
        DenyByDefault: z
          .enum<readonly string[]>(
            DENY_BY_DEFAULT_SYNTAX.choices,
            `expected ${DENY_BY_DEFAULT_SYNTAX.expected}`,
          )
          .optional()
          .describe('New value of the option `weft.deny-by-default`.'),
        Attachable: z
          .literal(true, 'expected true: a network stays attachable')
          .optional()
          .describe('Allows standalone containers to attach.'),
      }),
    ),
    returns: 'The change is stored.',
    errors: ['NotFound', 'NotAManager'],
  },
} as const satisfies ApiRoutes;
