import { test } from 'tap';
import { isForEngine } from '../../../../src/features/containers/node/engine-api.ts';

/**
 * Engine-only routes of the Docker Engine API 1.54, plus further routes that the docker CLI uses.
 */
const ENGINE = `
  GET /containers/json
  POST /containers/create
  GET /containers/{id}/json
  GET /containers/{id}/top
  GET /containers/{id}/logs
  GET /containers/{id}/changes
  GET /containers/{id}/export
  GET /containers/{id}/stats
  POST /containers/{id}/resize
  POST /containers/{id}/start
  POST /containers/{id}/stop
  POST /containers/{id}/restart
  POST /containers/{id}/kill
  POST /containers/{id}/update
  POST /containers/{id}/rename
  POST /containers/{id}/pause
  POST /containers/{id}/unpause
  POST /containers/{id}/attach
  GET /containers/{id}/attach/ws
  POST /containers/{id}/wait
  DELETE /containers/{id}
  HEAD /containers/{id}/archive
  GET /containers/{id}/archive
  PUT /containers/{id}/archive
  POST /containers/prune
  GET /images/json
  POST /build
  POST /build/prune
  POST /build/cancel
  POST /images/create
  GET /images/{name}/json
  GET /images/{name}/history
  POST /images/{name}/push
  POST /images/{name}/tag
  DELETE /images/{name}
  GET /images/search
  POST /images/prune
  POST /auth
  POST /commit
  GET /system/df
  GET /images/{name}/get
  GET /images/get
  POST /images/load
  POST /containers/{id}/exec
  POST /exec/{id}/start
  POST /exec/{id}/resize
  GET /exec/{id}/json
  GET /volumes
  POST /volumes/create
  GET /volumes/{name}
  PUT /volumes/{name}
  DELETE /volumes/{name}
  POST /volumes/prune
  POST /networks/{id}/connect
  POST /networks/{id}/disconnect
  GET /plugins
  GET /plugins/privileges
  POST /plugins/pull
  GET /plugins/{name}/json
  DELETE /plugins/{name}
  POST /plugins/{name}/enable
  POST /plugins/{name}/disable
  POST /plugins/{name}/upgrade
  POST /plugins/create
  POST /plugins/{name}/push
  POST /plugins/{name}/set
  GET /distribution/{name}/json
  POST /session
  POST /grpc
`;
/**
 * Routes that weft serves: the Swarm routes, the routes shared with the engine, and weft's own
 * routes.
 */
const WEFT = `
  GET /info
  GET /version
  GET /_ping
  HEAD /_ping
  GET /events
  GET /networks
  GET /networks/
  GET /networks/{id}
  DELETE /networks/{id}
  POST /networks/create
  POST /networks/prune
  GET /nodes
  GET /nodes/{id}
  DELETE /nodes/{id}
  POST /nodes/{id}/update
  GET /swarm
  POST /swarm/init
  POST /swarm/join
  POST /swarm/leave
  POST /swarm/update
  GET /swarm/unlockkey
  POST /swarm/unlock
  GET /services
  POST /services/create
  GET /services/{id}
  DELETE /services/{id}
  POST /services/{id}/update
  GET /services/{id}/logs
  GET /tasks
  GET /tasks/{id}
  GET /tasks/{id}/logs
  GET /secrets
  POST /secrets/create
  GET /secrets/{id}
  DELETE /secrets/{id}
  POST /secrets/{id}/update
  GET /configs
  POST /configs/create
  GET /configs/{id}
  DELETE /configs/{id}
  POST /configs/{id}/update
  GET /weft/status
  GET /weft/gossip/keys
  POST /weft/gossip/keys/rotate
`;
/** Unknown routes, which weft forwards so that the engine rejects them. */
const UNKNOWN = `
  GET /
  GET /nodes-of-old
  GET /v1.41
  GET /networks/a/b
  POST /info
`;

for (const [title, requests, expected] of [
  ['container, image and volume routes go to the engine', ENGINE, true],
  ['Swarm, shared and weft routes go to weft', WEFT, false],
  ['unknown routes go to the engine', UNKNOWN, true],
] as const) {
  test(title, (t) => {
    for (const line of requests.trim().split(/\s*\n\s*/)) {
      const [method = '', path = ''] = line.replace(/\{\w+\}/, 'x%2Fy').split(' ');
      t.equal(isForEngine(method, path), expected, line);
      for (const version of ['/v1.24', '/v1.41', '/v1.54']) {
        t.equal(isForEngine(method, version + path), expected, `${method} ${version}${path}`);
      }
    }
    t.end();
  });
}

test('Docker API requests are routed correctly when a network is named create, prune or connect', (t) => {
  for (const [method, path, expected] of [
    ['GET', '/networks/create', false],
    ['GET', '/networks/prune', false],
    ['DELETE', '/networks/prune', false],
    ['POST', '/networks/connect/connect', true],
  ] as const) {
    t.equal(isForEngine(method, path), expected, `${method} ${path}`);
  }
  t.end();
});
