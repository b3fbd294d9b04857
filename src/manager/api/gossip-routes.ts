import type { Hono } from 'hono';
import { timestamp } from '../../protocol/http/docker-json.ts';
import { serveRoutes } from '../../protocol/http/route-server.ts';
import {
  GOSSIP_KEY_ROUTES,
  type GossipKeyList,
  type ListedKey,
} from '../../protocol/messages/gossip-key-messages.ts';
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

/** Each change returns at once. The list shows when it has taken effect. */
export function gossipRoutes(app: Hono, context: ApiContext): void {
  const { state, writer, clock, random, sha256 } = context;
  const now = (): KeyContext => ({ random, sha256, nowMs: clock.epochMs() });
  serveRoutes(app, GOSSIP_KEY_ROUTES, {
    GossipKeyList: ({ query }) => keysObject(state, isFlagSet(query.secret)),
    GossipKeyInstall: async ({ body }) => {
      const key = readGossipKey(body.Key, 'Key', now());
      await writer.write((draft) => installGossipKey(draft, key, clock.epochMs()));
      return { id: key.id };
    },
    GossipKeyRotate: () => writer.write((draft) => ({ id: rotateGossipKey(draft, now()) })),
    GossipKeyUse: ({ id }) =>
      writer.write((draft) => ({ id: useGossipKey(draft, id, clock.epochMs()) })),
    GossipKeyRemove: ({ id }) =>
      writer.write((draft) => ({ id: removeGossipKey(draft, id, clock.epochMs()) })),
  });
}

function keysObject(state: StateView, withSecrets: boolean): GossipKeyList {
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
): ListedKey {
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
