import * as z from 'zod';
import {
  component,
  flag,
  type Infer,
  integer,
  lazy,
  lazyObject,
  optional,
  text,
  time,
} from '../../core/schemas.ts';
import { flagSchema } from '../common-spec.ts';
import { GOSSIP_KEY_MODES, GOSSIP_PROFILES } from '../gossip-protocol.ts';
import { closedObject } from '../http/closed-object.ts';
import type { ApiRoutes } from '../route.ts';
import { flagParameter } from './query-parameters.ts';

export type InitGossip = Infer<typeof initGossipSchema>;
export const initGossipSchema = lazy(() => {
  const given = z.string('expected a string');
  return closedObject({
    Encryption: flagSchema.optional().meta({ default: true }),
    Profile: z.enum(GOSSIP_PROFILES).optional().meta({ default: 'lan' }),
    Compression: flagSchema.optional().meta({ default: true }),
    Label: optional(given, 'Gossip label that keeps clusters apart: 1 to 255 bytes of UTF-8.'),
    Key: optional(given, 'Initial gossip key: 16, 24 or 32 bytes in base64.'),
    KeyRotation: optional(
      z.number().int().min(0).meta({ format: 'int64' }),
      'Interval between key rotations, in nanoseconds. 0 disables rotation.',
    ),
  }).meta({ id: 'InitGossip', description: 'Gossip settings of a new cluster, for its lifetime.' });
});

const keyIdSchema = component('GossipKeyId', () => ({ id: text }));
const nodeSchema = lazyObject(() => ({ id: text, name: text }));

export type ListedKey = Infer<typeof keySchema>;
const keySchema = lazyObject(() => ({
  id: text,
  state: z.enum(['primary', 'installed', 'installing']),
  createdAt: time,
  nodes: integer,
  confirmed: integer.describe('Number of nodes that are not down and hold the key.'),
  key: optional(text, 'Key material in base64. Present only if the request set `secret`.'),
}));

export type GossipKeyList = Infer<typeof keysSchema>;
const keysSchema = component('GossipKeys', () => ({
  mode: z.enum(['off', ...GOSSIP_KEY_MODES]).describe('`seal` and `strict` encrypt.'),
  changing: flag,
  nodes: integer.describe('Number of nodes that are not down.'),
  waiting: z.array(nodeSchema).describe('Nodes that are not down and have not confirmed the keys.'),
  down: z.array(nodeSchema),
  keys: z.array(keySchema),
}));

export const GOSSIP_KEY_ROUTES = {
  GossipKeyList: {
    request: 'GET /weft/gossip/keys',
    summary: 'List the gossip keys and the nodes that a key change waits for',
    query: lazyObject(() => ({ secret: flagParameter('True to include the key material.') })),
    output: keysSchema,
    returns: 'The keys, and the progress of their change.',
    errors: ['NotAManager'],
  },
  GossipKeyInstall: {
    request: 'POST /weft/gossip/keys',
    summary: 'Install a gossip key',
    body: lazy(() => {
      const Key = z.string('expected 16, 24 or 32 bytes in base64');
      const shape = { Key: Key.describe('Key of 16, 24 or 32 bytes, in base64.') };
      return z.strictObject(shape, 'expected a JSON object');
    }),
    status: 201,
    output: keyIdSchema,
    returns: 'The installation of the key has begun.',
    errors: ['NotAManager'],
  },
  GossipKeyRotate: {
    request: 'POST /weft/gossip/keys/rotate',
    summary: 'Rotate the primary gossip key',
    output: keyIdSchema,
    returns: 'The rotation has begun.',
    errors: ['NotAManager'],
  },
  GossipKeyUse: {
    request: 'POST /weft/gossip/keys/:id/use',
    summary: 'Make a gossip key the primary key',
    id: 'ID of the key.',
    output: keyIdSchema,
    returns: 'The change of the primary key has begun.',
    errors: ['NotFound', 'NotAManager'],
  },
  GossipKeyRemove: {
    request: 'DELETE /weft/gossip/keys/:id',
    summary: 'Remove a gossip key',
    id: 'ID of the key.',
    output: keyIdSchema,
    returns: 'The removal of the key has begun.',
    errors: ['NotFound', 'NotAManager'],
  },
} as const satisfies ApiRoutes;
