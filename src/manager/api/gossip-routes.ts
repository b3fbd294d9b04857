import type { Hono } from 'hono';
import { z } from 'zod';
import { timestamp } from '../../protocol/http/docker-json.ts';
import { parseBody } from '../../protocol/http/request-body.ts';
import type { StateView } from '../state/cluster-state.ts';
import { GOSSIP_KEYS_KEY } from '../state/record-keys.ts';
import type { GossipKey, GossipKeyRing, NodeRecord } from '../state/records.ts';
import {
  hasConfirmed,
  holdsKey,
  installGossipKey,
  type KeyContext,
  readGossipKey,
  removeGossipKey,
  rotateGossipKey,
  useGossipKey,
} from '../trust/gossip-keys.ts';
import type { ApiContext } from './api-context.ts';
import { isFlagSet } from './request-query.ts';

const installSchema = z.strictObject(
  { Key: z.string('expected 16, 24 or 32 bytes in base64') },
  'expected a JSON object',
);

interface KeyObject {
  readonly id: string;
  readonly state: 'primary' | 'installed' | 'installing';
  /** Creation time in RFC 3339 format. */
  readonly createdAt: string;
  /** Number of nodes that are not down. `confirmed` counts those that hold this key. */
  readonly nodes: number;
  readonly confirmed: number;
  /** Gossip encryption key in base64. Present only if the request has `?secret=1`. */
  readonly key?: string;
}

/**
 * Each change returns the key's ID at once, and `GET` shows when the nodes have confirmed it.
 * Responses contain key material only with `?secret=1`.
 */
export function gossipRoutes(app: Hono, context: ApiContext): void {
  const { state, writer, clock, random, sha256 } = context;
  const now = (): KeyContext => ({ random, sha256, nowMs: clock.epochMs() });
  app.get('/weft/gossip/keys', (c) => c.json(keysObject(state, isFlagSet(c.req.query('secret')))));
  app.post('/weft/gossip/keys', async (c) => {
    const { Key } = parseBody(installSchema, await c.req.text());
    const key = readGossipKey(Key, 'Key', now());
    await writer.write((draft) => installGossipKey(draft, key, clock.epochMs()));
    return c.json({ id: key.id }, 201);
  });
  app.post('/weft/gossip/keys/rotate', async (c) => {
    const id = await writer.write((draft) => rotateGossipKey(draft, now()));
    return c.json({ id });
  });
  app.post('/weft/gossip/keys/:id/use', async (c) => {
    const reference = c.req.param('id');
    const id = await writer.write((draft) => useGossipKey(draft, reference, clock.epochMs()));
    return c.json({ id });
  });
  app.delete('/weft/gossip/keys/:id', async (c) => {
    const reference = c.req.param('id');
    const id = await writer.write((draft) => removeGossipKey(draft, reference, clock.epochMs()));
    return c.json({ id });
  });
}

function keysObject(state: StateView, withSecrets: boolean): Readonly<Record<string, unknown>> {
  const ring = state.get(GOSSIP_KEYS_KEY);
  const nodes = [...state.all('nodes')];
  const up = nodes.filter((node) => node.state !== 'down');
  const down = nodes.filter((node) => node.state === 'down' && node.hasLeft !== true);
  const waiting = ring === undefined ? [] : up.filter((node) => !hasConfirmed(node, ring));
  return {
    mode: ring?.mode ?? 'off',
    changing: ring?.stepSinceMs !== undefined,
    nodes: up.length,
    waiting: waiting.map(nodeName),
    down: down.map(nodeName),
    keys: (ring?.keys ?? []).map((key) => keyObject(ring, key, up, withSecrets)),
  };
}

function nodeName({ id, description }: NodeRecord): { readonly id: string; readonly name: string } {
  return { id, name: description.hostname };
}

function keyObject(
  ring: GossipKeyRing | undefined,
  key: GossipKey,
  nodes: readonly NodeRecord[],
  withSecrets: boolean,
): KeyObject {
  const confirmed = nodes.filter((node) => holdsKey(node, key)).length;
  const isInstalled = confirmed === nodes.length || ring?.stepSinceMs === undefined;
  const state = isInstalled ? 'installed' : 'installing';
  return {
    id: key.id,
    state: key.id === ring?.primaryId ? 'primary' : state,
    createdAt: timestamp(key.createdAtMs),
    nodes: nodes.length,
    confirmed,
    ...(withSecrets ? { key: key.key } : {}),
  };
}
