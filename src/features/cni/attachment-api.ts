import { type Context, Hono } from 'hono';
import { z } from 'zod';
import { ATTACHMENT_PATHS } from '../../cni/attachment-protocol.ts';
import { LocalApiError, outsideCluster } from '../../node/common/local-api-error.ts';
import { limitBody } from '../../protocol/http/http-errors.ts';
import { requireJson } from '../../protocol/http/json-content.ts';
import { parseBody } from '../../protocol/http/request-body.ts';
import { readQuery } from '../../protocol/http/route-server.ts';
import {
  attachSchema,
  identifierSchema,
  keySchema,
  networkNameSchema,
  pruneSchema,
  selectorSchema,
} from './attachment-schemas.ts';
import type { CniAttachments } from './cni-attachments.ts';

const listQuerySchema = z.object({ containerId: identifierSchema.optional() });
const readyQuerySchema = z.object({ network: networkNameSchema.optional() });

const BODY_BYTES_MAX = 1024 * 1024;

/** Operations behind the routes of {@link ATTACHMENT_PATHS}. */
export type AttachmentService = Pick<
  CniAttachments,
  'isClosed' | 'list' | 'listOf' | 'attach' | 'detach' | 'check' | 'prune' | 'requireNetwork'
>;

export interface AttachmentHost {
  readonly isInCluster: () => boolean;
  /** Returns the node's attachments, or undefined while no node runs. */
  readonly attachments: () => AttachmentService | undefined;
}

/** Builds the routes of the CNI plugin. A host outside a cluster has no attachments to remove. */
export function attachmentApi(host: AttachmentHost): Hono {
  const app = new Hono();
  const limit = limitBody(BODY_BYTES_MAX);
  const read = async <Body>({ req }: Context, schema: z.ZodType<Body>): Promise<Body> =>
    parseBody(schema, await req.text());
  const find = (context: Context): AttachmentService | undefined => {
    const attachments = host.attachments();
    if (attachments?.isClosed === false) return attachments;
    if (!host.isInCluster()) return undefined;
    context.header('retry-after', '1');
    throw new LocalApiError(503, 'This node is starting or stopping: try again in a moment');
  };
  const need = (context: Context): AttachmentService => {
    const attachments = find(context);
    if (attachments !== undefined) return attachments;
    throw outsideCluster();
  };
  app.get(ATTACHMENT_PATHS.list, async (context) => {
    const { containerId } = readQuery(context.req.query(), listQuerySchema);
    const attachments = find(context);
    if (containerId === undefined) return context.json(attachments?.list() ?? []);
    return context.json((await attachments?.listOf(containerId)) ?? []);
  });
  app.post(ATTACHMENT_PATHS.attach, limit, requireJson, async (context) => {
    const request = await read(context, attachSchema);
    return context.json(await need(context).attach(request));
  });
  app.post(ATTACHMENT_PATHS.detach, limit, requireJson, async (context) => {
    const selector = await read(context, selectorSchema);
    await find(context)?.detach(selector);
    return context.body(null, 204);
  });
  app.post(ATTACHMENT_PATHS.check, limit, requireJson, async (context) => {
    const key = await read(context, keySchema);
    return context.json(await need(context).check(key));
  });
  app.post(ATTACHMENT_PATHS.prune, limit, requireJson, async (context) => {
    const request = await read(context, pruneSchema);
    return context.json((await find(context)?.prune(request)) ?? []);
  });
  app.get(ATTACHMENT_PATHS.ready, async (context) => {
    const { network } = readQuery(context.req.query(), readyQuerySchema);
    const attachments = need(context);
    if (network !== undefined) await attachments.requireNetwork(network);
    return context.body(null, 204);
  });
  return app;
}
