import { errorText } from '../../core/coded-error.ts';
import type { NodeRole } from '../../protocol/docker/docker-api.ts';
import { invalid, ManagerError, nodeRemoved } from '../../protocol/http/manager-error.ts';
import { validityFrom } from '../../protocol/pki/certificate-life.ts';
import type { NodeIdentity, Peer } from '../../protocol/pki/node-identity.ts';
import type {
  CertificateRequest,
  CertificateResponse,
  JoinRequest,
  JoinResponse,
} from '../../protocol/session-protocol.ts';
import { managersOf, type RequireFitEtcd } from '../objects/managers.ts';
import { requireAbleToEnforce, requireAbleToLead } from '../objects/node-features.ts';
import { admitNode, requireSharedState } from '../objects/nodes.ts';
import { standingOf } from '../objects/removals.ts';
import { clusterOf } from '../state/cluster.ts';
import type { StateView } from '../state/cluster-state.ts';
import { newId } from '../state/ids.ts';
import type { ManagerContext } from '../state/manager-context.ts';
import type { NodeRecord } from '../state/records.ts';
import { authorityOf, certify } from '../trust/cluster-ca.ts';
import { gossipKeysOf, gossipSettingsOf } from '../trust/gossip-keys.ts';
import { roleOfToken } from '../trust/join-tokens.ts';

/** Host with a valid join token, which grants `role`. */
export interface Joiner {
  readonly role: NodeRole;
  readonly peer: Peer;
}

export interface AdmissionContext extends ManagerContext {
  readonly requireFitEtcd?: RequireFitEtcd;
}

export class Admission {
  readonly #context: AdmissionContext;
  readonly #isStateShared: () => boolean;

  /** @param isStateShared - Checks whether a second manager could reach the cluster store. */
  constructor(context: AdmissionContext, isStateShared: () => boolean) {
    this.#context = context;
    this.#isStateShared = isStateShared;
  }

  /**
   * Adds a node to the cluster. An existing node that presents its certificate keeps its ID and
   * role, even if the certificate has expired.
   *
   * @param nodeId - ID to give a new node.
   * @throws {ManagerError} UNAUTHENTICATED for a replayed request, INVALID for a bad address or
   *   certificate request
   */
  async join(
    request: JoinRequest,
    { role: tokenRole, peer }: Joiner,
    nodeId: string = newId(this.#context.random),
  ): Promise<JoinResponse> {
    const { state, log } = this.#context;
    const cluster = clusterOf(state);
    const member = this.#memberBehind(peer);
    const { role, ...certificate } =
      member === undefined
        ? await this.#admit(request, tokenRole, this.#forgottenId(peer) ?? nodeId)
        : { role: member.role, nodeId: member.id, ...(await this.renew(member, request)) };
    const { hostname } = request.description;
    log.info({ nodeId: certificate.nodeId, hostname, role }, 'node joined');
    const gossip = gossipSettingsOf(state, cluster);
    const gossipKeys = gossipKeysOf(state);
    return {
      clusterId: cluster.id,
      role,
      ...certificate,
      gossip,
      dataPathPort: cluster.dataPathPort,
      ...(gossipKeys === undefined ? {} : { gossipKeys }),
    };
  }

  /** Issues a certificate with the node's current role. A bad request throws INVALID. */
  async renew(node: NodeRecord, request: CertificateRequest): Promise<CertificateResponse> {
    const { state, writer, clock, log } = this.#context;
    const { id: clusterId } = clusterOf(state);
    const identity = { clusterId, nodeId: node.id, role: node.role };
    const { certifiedKey, ...certificate } = await this.#certify(identity, request);
    await writer.write((draft) => {
      const current = draft.find('nodes', node.id);
      if (current === undefined || current.hasLeft === true) throw nodeRemoved();
      draft.save('nodes', { ...current, certifiedKey, updatedAtMs: clock.epochMs() });
    });
    log.info({ nodeId: node.id, role: node.role }, 'certificate renewed');
    return certificate;
  }

  /**
   * Returns the node that sent a request.
   *
   * @throws {ManagerError} UNAUTHENTICATED if the certificate is invalid or the node no longer
   *   belongs to the cluster. The node then asks whether it was removed.
   * @throws {ManagerError} FORBIDDEN if the certificate is only outside its validity period, which
   *   a wrong clock on either side can cause
   */
  authenticate(peer: Peer): NodeRecord {
    const { state } = this.#context;
    if (peer.kind === 'refused' && this.#memberBehind(peer) !== undefined) {
      throw new ManagerError(
        { code: 'FORBIDDEN' },
        `${peer.reason}; if the clocks are right, "weft join" with a token brings the node back`,
      );
    }
    const refusal = refusalOf(peer, clusterOf(state).id);
    const node = peer.kind === 'node' ? state.find('nodes', peer.identity.nodeId) : undefined;
    if (refusal === undefined && node !== undefined && node.hasLeft !== true) return node;
    throw new ManagerError(
      { code: 'UNAUTHENTICATED' },
      `the node is not a member of this cluster: ${refusal ?? 'it has left or been removed, or the state is older than its join'}`,
    );
  }

  /**
   * Checks that a request comes from a host with a certificate of this cluster. The node may be
   * unknown, because a cluster restored from a backup lacks the nodes that joined later.
   *
   * @throws {ManagerError} UNAUTHENTICATED if the certificate is missing or invalid
   */
  authenticateHolder(peer: Peer): NodeIdentity {
    const refusal = refusalOf(peer, clusterOf(this.#context.state).id);
    if (refusal === undefined && peer.kind === 'node') return peer.identity;
    throw new ManagerError({ code: 'UNAUTHENTICATED' }, `not a node of this cluster: ${refusal}`);
  }

  /** Like {@link authenticateHolder}, but admits an expired certificate. Returns its node's ID. */
  identify(peer: Peer): string {
    return this.#certifiedId(peer) ?? this.authenticateHolder(peer).nodeId;
  }

  /** Admits a manager's certificate, or a manager from before a recovery. A worker is FORBIDDEN. */
  authenticateFormerManager(peer: Peer): void {
    const { nodeId, role } = this.authenticateHolder(peer);
    const former = clusterOf(this.#context.state).formerNodes?.find(({ id }) => id === nodeId);
    if (role === 'manager' || former?.managerAddress !== undefined) return;
    throw new ManagerError({ code: 'FORBIDDEN' }, `node ${nodeId} is not a manager`);
  }

  /** Like {@link authenticate}, but throws FORBIDDEN for a worker. */
  authenticateManager(peer: Peer): NodeRecord {
    const node = this.authenticate(peer);
    const isManager = peer.kind === 'node' && peer.identity.role === 'manager';
    if (isManager && node.role === 'manager') return node;
    throw new ManagerError({ code: 'FORBIDDEN' }, `node ${node.id} is not a manager`);
  }

  /** Returns the node whose certificate the client presented, even an expired one. */
  #memberBehind(peer: Peer): NodeRecord | undefined {
    const node = this.#context.state.find('nodes', this.#certifiedId(peer) ?? '');
    return node?.hasLeft === true ? undefined : node;
  }

  /** Returns the certificate's node ID if the cluster's state is from before that node's join. */
  #forgottenId(peer: Peer): string | undefined {
    const nodeId = this.#certifiedId(peer);
    return nodeId && standingOf(this.#context.state, nodeId) === 'unknown' ? nodeId : undefined;
  }

  /** Returns the node ID in a certificate of this cluster, even an expired one. */
  #certifiedId(peer: Peer): string | undefined {
    const identity = peer.kind === 'none' ? undefined : peer.identity;
    return identity?.clusterId === clusterOf(this.#context.state).id ? identity.nodeId : undefined;
  }

  async #admit(
    request: JoinRequest,
    role: NodeRole,
    nodeId: string,
  ): Promise<CertificateResponse & { readonly nodeId: string; readonly role: NodeRole }> {
    const { state, writer, clock, rules } = this.#context;
    // The first manager is this host, which creates or restores the cluster.
    if (role === 'manager' && managersOf(state).length > 0) {
      requireSharedState(this.#isStateShared());
      const { description, etcdVersions } = request;
      requireAbleToLead(state, description, rules);
      await this.#context.requireFitEtcd?.({ hostname: description.hostname, etcdVersions });
    }
    requireAbleToEnforce(state, request.description, rules);
    const cluster = clusterOf(state);
    const identity = { clusterId: cluster.id, nodeId, role };
    const { certifiedKey, ...certificate } = await this.#certify(identity, request);
    await writer.write((draft) =>
      admitNode(draft, request, {
        id: nodeId,
        role,
        certifiedKey,
        cluster,
        nowMs: clock.epochMs(),
      }),
    );
    return { nodeId, role, ...certificate };
  }

  async #certify(
    identity: NodeIdentity,
    { certificateRequest }: CertificateRequest,
  ): Promise<CertificateResponse & { readonly certifiedKey: string }> {
    const { state, clock, certificates } = this.#context;
    const validity = validityFrom(clock.epochMs(), clusterOf(state).certificateLifeMs);
    try {
      const grant = { request: certificateRequest, identity, ...validity };
      const issued = await certify(authorityOf(state), certificates, grant);
      return { ...issued, certifiedKey: certificates.read(issued.certificate).publicKey };
    } catch (error) {
      throw invalid(`Invalid certificateRequest: ${errorText(error)}`, 'certificateRequest', error);
    }
  }
}

/** Returns the role that a join token grants, or throws UNAUTHENTICATED. */
export function authenticateToken(view: StateView, token: string): NodeRole {
  return roleOfToken(token, clusterOf(view), authorityOf(view));
}

/** Returns the reason why a peer has no valid certificate of this cluster, if any. */
function refusalOf(peer: Peer, clusterId: string): string | undefined {
  if (peer.kind === 'none') return 'it has shown no certificate';
  if (peer.kind === 'refused') return peer.reason;
  return peer.identity.clusterId === clusterId
    ? undefined
    : 'its certificate is of another cluster';
}
