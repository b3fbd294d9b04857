/**
 * Routes of the managers' TCP port (2377): JSON over HTTPS. The client's certificate identifies its
 * node (`src/io/pki`). Both sides ignore unknown fields, which a newer peer may send.
 *
 * Errors have the body `{"message": …}`:
 * - 400: malformed message
 * - 401: invalid certificate or token
 * - 403: the certificate is valid, but not that of the route's caller
 * - 404: unknown route. An older manager lacks the later ones.
 * - 503: this manager cannot answer now, but another may
 */

import { lazyObject, text } from '../core/schemas.ts';
import { claimantSchema } from './claimant.ts';
import { loadReportSchema } from './load-protocol.ts';
import { invitationSchema } from './messages/invitation.ts';
import {
  addressResponseSchema,
  certificateResponseSchema,
  drainProgressSchema,
  joinResponseSchema,
  networkResponseSchema,
  portTestResponseSchema,
  statusResponseSchema,
} from './messages/session-responses.ts';
import {
  addressRequestSchema,
  certificateSchema,
  execRequestSchema,
  joinSchema,
  logRefusalSchema,
  networkRequestSchema,
  portTestSchema,
  reportSchema,
  restartSchema,
} from './messages/session-schemas.ts';
import { CLAIMANT_HEADER, FEATURES_HEADER, SESSION_HEADER } from './options/version-gates.ts';
import { clusterSideSchema, inventorySchema, recoveredSideSchema } from './recovery.ts';
import type { PeerRoutes } from './route.ts';

/** Header in which a follower that forwards a request names the client, as a `Peer` in JSON. */
export const PEER_HEADER = 'weft-peer';
/** Path prefix of the Docker API requests that a follower forwards to the leader. */
export const API_PREFIX = '/weft/v1/api';

const sessionHeadersSchema = lazyObject(() => ({
  [FEATURES_HEADER]: text.transform((names) => names.split(',')).optional(),
  [SESSION_HEADER]: text.optional(),
  [CLAIMANT_HEADER]: text
    .transform((fields): unknown => Object.fromEntries(new URLSearchParams(fields)))
    .pipe(claimantSchema)
    .optional(),
}));

/** Routes that the leader serves, and that a follower forwards to it. */
export const LEADER_ROUTES = {
  NodeJoin: {
    request: 'POST /weft/v1/join',
    caller: 'token',
    body: joinSchema,
    output: joinResponseSchema,
  },
  /**
   * Stream of `SessionMessage`, until either side closes it. 409 if another host answers on the
   * node's session, and 403 while that is in doubt.
   */
  SessionOpen: {
    request: 'GET /weft/v1/session',
    caller: 'member',
    headers: sessionHeadersSchema,
    stream: 'application/x-ndjson',
  },
  /** Reminder of a host that the leader has refused, for as long as that host runs. */
  CloneReport: { request: 'POST /weft/v1/clone', caller: 'member', body: claimantSchema },
  /** Report and heartbeat. 409 if its session is not open, or a later report has overtaken it. */
  StatusReport: {
    request: 'POST /weft/v1/status',
    caller: 'member',
    body: reportSchema,
    output: statusResponseSchema,
    isRepeatable: true,
  },
  LoadReport: {
    request: 'POST /weft/v1/load',
    caller: 'member',
    body: loadReportSchema,
    isRepeatable: true,
  },
  /**
   * Answer to a `logs` message: lines of `LogRecord`, which may end early with a `LogRefusal`. The
   * leader stops the upload by `endLogs`, or by responding. 404 unless it awaits the log from the node.
   */
  LogUpload: {
    request: 'POST /weft/v1/logs/:id',
    caller: 'member',
    upload: 'application/x-ndjson',
  },
  LogRefuse: {
    request: 'POST /weft/v1/logs/:id/refusal',
    caller: 'member',
    body: logRefusalSchema,
  },
  /** Leases of addresses for containers that weft did not start. */
  AddressLease: {
    request: 'POST /weft/v1/addresses',
    caller: 'member',
    body: addressRequestSchema,
    output: addressResponseSchema,
  },
  /**
   * Lookup or creation. 404 if the network does not exist and the request does not create it, 409 if
   * it differs from the request, and 403 if it is not attachable.
   */
  NetworkLookup: {
    request: 'POST /weft/v1/networks',
    caller: 'member',
    body: networkRequestSchema,
    output: networkResponseSchema,
  },
  CertificateRenew: {
    request: 'POST /weft/v1/certificate',
    caller: 'member',
    body: certificateSchema,
    output: certificateResponseSchema,
  },
  /** Notice that the node's agent exits and will return. It needs no session. */
  RestartAnnounce: { request: 'POST /weft/v1/restart', caller: 'member', body: restartSchema },
  /** Progress after a short wait. 409 until the leader knows of the node's shutdown. */
  DrainWait: { request: 'GET /weft/v1/drain', caller: 'member', output: drainProgressSchema },
  NodeLeave: { request: 'POST /weft/v1/leave', caller: 'member' },
  /** Last recovery of the cluster, which its ID does not reveal, and the caller's standing. */
  RecoveryInspect: {
    request: 'GET /weft/v1/recovery',
    caller: 'certified',
    output: clusterSideSchema,
  },
  RecoveryInventory: {
    request: 'GET /weft/v1/recovery/inventory',
    caller: 'formerManager',
    output: inventorySchema,
  },
  ManagerInvite: {
    request: 'POST /weft/v1/invitation',
    caller: 'manager',
    output: invitationSchema,
  },
  /** A user's request to the Docker API, and its response. */
  ApiForward: { request: `ALL ${API_PREFIX}/*`, caller: 'follower' },
} as const satisfies PeerRoutes;

/** Routes of the leader for `weft service exec`. */
export const EXEC_ROUTES = {
  /** Request for an `exec` message to the task's node. */
  ExecRequest: { request: 'POST /weft/v1/exec', caller: 'manager', body: execRequestSchema },
} as const satisfies PeerRoutes;

/** Routes that a follower serves itself, because only it sees the source address of its client. */
export const PORT_TEST_ROUTES = {
  /** Probes of a host that wants to join. The path has the port test's first name. */
  PortTestProbe: {
    request: 'POST /weft/v1/way-back',
    caller: 'token',
    body: portTestSchema,
    bodyBytesMax: 64 * 1024,
    output: portTestResponseSchema,
  },
} as const satisfies PeerRoutes;

/** Routes that each manager serves itself, also while it is locked or lacks a quorum. */
export const ELECTION_ROUTES = {
  /** Heartbeats of the leader, one byte each. 503 from a follower. */
  LeaderPulse: {
    request: 'GET /weft/v1/pulse',
    caller: 'certifiedManager',
    stream: 'application/octet-stream',
  },
  /** Notice from a recovered cluster to a manager of an earlier fork. */
  RecoveryAnnounce: {
    request: 'POST /weft/v1/recovery',
    caller: 'certifiedManager',
    body: recoveredSideSchema,
    bodyError: 'expected a recovery in JSON',
  },
} as const satisfies PeerRoutes;

/** Routes that switch to another protocol at the manager that is called. Each refusal is a 403. */
export const UPGRADE_ROUTES = {
  EtcdTunnel: { request: 'GET /weft/v1/etcd', caller: 'etcdPeer', upgrade: 'weft-etcd' },
  /** Answer to an `exec` message, at the manager that has asked for it. */
  ExecConnect: { request: 'GET /weft/v1/exec/:id', caller: 'awaited', upgrade: 'weft-exec/1' },
} as const satisfies PeerRoutes;

export const PEER_ROUTES = {
  ...LEADER_ROUTES,
  ...EXEC_ROUTES,
  ...PORT_TEST_ROUTES,
  ...ELECTION_ROUTES,
  ...UPGRADE_ROUTES,
};
