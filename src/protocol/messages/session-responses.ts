// Responses of managers to nodes. peer-routes.ts lists the routes, and session-protocol.ts names the
// types. A manager is trusted, so these schemas set no bounds.

import * as z from 'zod';
import { flag, lazyObject, port, text } from '../../core/schemas.ts';
import { gossipKeysSchema, gossipSettingsSchema } from '../gossip-protocol.ts';

const certificateFields = {
  /** Node certificate with its intermediates, in PEM. The certificate includes the node's role. */
  certificate: text,
  /** Root certificate of the cluster, in PEM. */
  trust: text,
};
export const certificateResponseSchema = lazyObject(() => certificateFields);

export const joinResponseSchema = lazyObject(() => ({
  ...certificateFields,
  clusterId: text,
  nodeId: text,
  role: z.enum(['worker', 'manager']),
  /** UDP port of VXLAN, the same on every node of the cluster. */
  dataPathPort: port,
  /** Gossip settings of the cluster. Managers of older weft versions omit the field. */
  gossip: gossipSettingsSchema.exactOptional(),
  /** Keys that the node needs before its first gossip packet. Absent if the cluster has none. */
  gossipKeys: gossipKeysSchema.exactOptional(),
}));

export const portTestResponseSchema = lazyObject(() => ({
  /** Source address of the host's connection, as the manager sees it. */
  source: text,
  address: text,
  ports: z.array(z.object({ port, protocol: z.enum(['tcp', 'udp']) })),
  /** Advertised address and gossip port of the manager, unless it is behind NAT. */
  manager: z.object({ host: text, port }).exactOptional(),
}));

export const labelRefusalSchema = lazyObject(() => ({
  containerId: text,
  /** Reason why the container's label was refused, as a complete sentence. */
  message: text,
}));

export const statusResponseSchema = lazyObject(() => ({
  /** The leader's time, in milliseconds since the Unix epoch; absent from older managers. */
  nowMs: z.number().exactOptional(),
  /** Maximum delay until the node's next report, in milliseconds. */
  heartbeatMs: z.number(),
  /** Reasons why the last reconciliation could not apply `weft.*` labels. Absent if none. */
  labelRefusals: z.array(labelRefusalSchema).exactOptional(),
}));

export const addressResponseSchema = lazyObject(() => ({
  claims: z.array(
    z.union([
      z.object({ leaseId: text, address: text, address6: text.exactOptional() }),
      // A refused address lease, with the reason as a complete sentence.
      z.object({ leaseId: text, message: text }),
    ]),
  ),
}));

/** Part of a `NetworkAssignment` that a node reads. It takes the rest from its session. */
export const networkResponseSchema = lazyObject(() => ({ id: text }));

export const drainProgressSchema = lazyObject(() => ({
  hasTasks: flag,
  /** True if the tasks have ended, and the other nodes have the replacements. */
  isInForce: flag,
}));
