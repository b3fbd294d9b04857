import type { Difference } from '../docker-api/differences.ts';

/** Networks that a container cannot join, with the status and the message of weft. */
const REFUSALS: readonly (readonly [kind: string, status: number, message: RegExp])[] = [
  ['closed', 403, /^Cannot attach to network agents: it is not manually attachable, /],
  ['missing', 404, /^network missing not found$/],
];

/** All intended differences. A difference that does not occur fails the test. */
export const DIFFERENCES: readonly Difference[] = [
  {
    reason: 'an empty list has the documented type, and programs written for weft iterate over it',
    step: /^(?:agent: create agent|dokploy: deploy|caprover: (?:create a service|add the network))/,
    field: 'body.Warnings',
    engine: /^(?:null|undefined)$/,
    weft: [],
  },
  {
    reason: "a worker lists its containers' overlays, and no container is on the ingress network",
    step: 'agent on host2: list networks',
    field: 'body.ingress',
    engine: /"Ingress":true/,
    weft: undefined,
  },
  ...REFUSALS.flatMap(([kind, status, message]) => {
    const step = new RegExp(`: join a ${kind} network$`);
    return [
      {
        reason: "a client's mistake is no server error",
        step,
        field: 'status',
        engine: 500,
        weft: status,
      },
      {
        reason: 'the message has no gRPC code',
        step,
        field: 'body.message',
        engine: /rpc error/,
        weft: message,
      },
    ];
  }),
];
