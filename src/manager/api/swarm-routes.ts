import type { Hono } from 'hono';
import { toBigInt } from '../../core/int64.ts';
import type { NodeRole, Swarm } from '../../protocol/docker/docker-api.ts';
import { parseDockerBody } from '../../protocol/http/request-body.ts';
import { updateCluster } from '../objects/swarm.ts';
import { clusterSpecSchema, readClusterSpec } from '../spec/cluster-spec.ts';
import { clusterOf } from '../state/cluster.ts';
import { CLUSTER_KEY, UNLOCK_KEY } from '../state/record-keys.ts';
import { authorityOf } from '../trust/cluster-ca.ts';
import { requestedAuthority } from '../trust/root-rotation.ts';
import type { ApiContext } from './api-context.ts';
import { checkVersion, parseFlag } from './request-query.ts';
import { clusterObject } from './system-objects.ts';

/** Registers `/swarm`, except init, join, leave and unlock, which the agent handles. */
export function swarmRoutes(app: Hono, context: ApiContext): void {
  const { state, writer, random, clock, certificates } = context;

  app.get('/swarm', (c) => {
    const { worker, manager } = context.joinTokens();
    const JoinTokens = { Worker: worker, Manager: manager };
    return c.json({ ...clusterObject(state), JoinTokens } satisfies Swarm);
  });

  app.post('/swarm/update', async (c) => {
    const request = parseDockerBody(clusterSpecSchema, await c.req.text(), context.log);
    const spec = readClusterSpec(request);
    const isRequested = (name: string) => parseFlag(c.req.query(name), name);
    const rotatedTokens: NodeRole[] = [];
    if (isRequested('rotateWorkerToken')) rotatedTokens.push('worker');
    if (isRequested('rotateManagerToken')) rotatedTokens.push('manager');
    // As in Docker, this has no effect without autolock, because no unlock key exists.
    const rotatesUnlockKey = isRequested('rotateManagerUnlockKey');
    checkVersion(c.req.query('version'), state.revisionOf(CLUSTER_KEY));
    const caRequest = {
      config: request.CAConfig ?? {},
      isForced: toBigInt(spec.forceRotate) !== toBigInt(clusterOf(state).forceRotate ?? 0),
      nowMs: clock.epochMs(),
    };
    const authority = await requestedAuthority(authorityOf(state), caRequest, certificates);
    await writer.write((draft) => {
      checkVersion(c.req.query('version'), state.revisionOf(CLUSTER_KEY));
      const nowMs = clock.epochMs();
      updateCluster(draft, { spec, rotatedTokens, rotatesUnlockKey, authority, random, nowMs });
    });
    return c.body(null, 200);
  });

  app.get('/swarm/unlockkey', (c) => c.json({ UnlockKey: state.get(UNLOCK_KEY) ?? '' }));
}
