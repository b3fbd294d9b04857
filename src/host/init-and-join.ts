import { isDeepStrictEqual } from 'node:util';
import type { Log } from '../core/capabilities.ts';
import { cidrOfOne, formatIpCidr } from '../core/net/cidr.ts';
import { formatHostPort, parseIp, splitHostPort } from '../core/net/ip.ts';
import type { Serial } from '../core/serial.ts';
import { advertisedAddressOf, hostRoutes } from '../io/host-facts.ts';
import { HttpError } from '../io/http/http-client.ts';
import type { FetchHandler } from '../io/http/http-server.ts';
import type { Caller } from '../io/pki/tls-options.ts';
import { readHostSubnets } from '../io/routing/host-subnets.ts';
import { KERNEL_TABLES } from '../io/routing/kernel-tables.ts';
import { SYSTEM_CLOCK } from '../io/system.ts';
import {
  type ClusterSpecRequest,
  mergeSpecs,
  readClusterSpec,
} from '../manager/spec/cluster-spec.ts';
import { digestOfToken } from '../manager/trust/join-tokens.ts';
import { LocalApiError } from '../node/common/local-api-error.ts';
import { type ChosenAddresses, chooseAddresses } from '../node/common/swarm-addresses.ts';
import type { InitRequest, JoinClusterRequest } from '../node/common/swarm-requests.ts';
import type { NodeFiles } from '../node/files/node-files.ts';
import { HOST_DEVICE } from '../node/host-network/host-interface.ts';
import { requestJoin } from '../node/session/join-client.ts';
import type { ManagerClient } from '../node/session/manager-client.ts';
import { ManagerRequests } from '../node/session/manager-requests.ts';
import { runPortTest } from '../node/session/port-test.ts';
import type { Swarm } from '../protocol/docker/docker-api.ts';
import { malformed } from '../protocol/http/manager-error.ts';
import { MANAGER_PORT } from '../protocol/manager-port.ts';
import type { RestoreRequest } from '../protocol/messages/host-messages.ts';
import { PEER_ROUTES } from '../protocol/peer-routes.ts';
import type { JoinResponse } from '../protocol/session-protocol.ts';
import type { Backup } from '../store/backup.ts';
import { programForNewMember } from '../store/etcd/etcd-program.ts';
import { addressesAt, flagsOf } from './advertised-address.ts';
import { ownEtcdVersions } from './etcd-versions.ts';
import { type HostJoinRequest, type HostOptions, newJoinRequest } from './host-options.ts';
import { clusterInitOptions, specOf, specOfNewCluster, stateSettings } from './init-options.ts';
import type { JoinedHost, MemberFacts } from './joined-host.ts';
import type { ManagerServer } from './manager/manager-server.ts';
import { managerCall } from './manager-call.ts';
import { loadManager, managerOptions } from './manager-promotion.ts';
import type { OrphanedState } from './orphaned-state.ts';
import { seekManagers, untilReady } from './seek-managers.ts';

export interface InitAndJoinDeps {
  readonly log: Log;
  readonly files: NodeFiles;
  /** Queue of all changes of this host's membership. */
  readonly changes: Serial;
  readonly member: () => JoinedHost | undefined;
  readonly requireMember: () => JoinedHost;
  readonly requireManager: () => ManagerServer;
  readonly orphan: () => Promise<OrphanedState>;
  /** Starts the node of a saved identity. */
  readonly enter: (facts: MemberFacts) => Promise<JoinedHost>;
  /** Ends the membership. See {@link JoinedHost.leave}. */
  readonly forget: (keepsState?: boolean) => Promise<void>;
}

interface Joining extends ChosenAddresses {
  /** Private key of the node's certificate. */
  readonly key: string;
  readonly managers: readonly string[];
  /** Manager of the new cluster, if this host created the cluster. */
  readonly manager?: ManagerServer;
}

/** Ways into a cluster: `init` and `join`, also as a recovery or a second join. */
export class InitAndJoin {
  readonly #deps: InitAndJoinDeps;
  readonly #options: HostOptions;
  /** True while `join` or `init` writes keys on a host that is in no cluster yet. */
  #writesKeys = false;

  constructor(deps: InitAndJoinDeps, options: HostOptions) {
    this.#deps = deps;
    this.#options = options;
  }

  get #member(): JoinedHost | undefined {
    return this.#deps.member();
  }

  /**
   * Creates or recovers a cluster, and returns the node's ID. As in Docker, `ForceNewCluster`
   * creates a cluster on a host that is in none.
   *
   * @throws {LocalApiError} for an invalid field or a host in a cluster, which stays unchanged
   */
  async init(request: InitRequest): Promise<string> {
    const spec = specOf(request);
    readClusterSpec(spec); // Refuse invalid settings before a recovery changes the cluster.
    return await this.#entering(async () => {
      const { Restore: restore, ForceNewCluster: isForced = false } = request;
      const recovers = restore !== undefined || (isForced && this.#member !== undefined);
      if (recovers && restore === undefined) await this.#deps.requireManager().forceNewCluster();
      else await this.#create(request);
      if (recovers) await applySpec(this.#deps.requireManager().api, spec);
      return this.#deps.requireMember().identity.nodeId;
    });
  }

  /**
   * Joins a cluster. A node can join again, to replace an expired certificate or find managers.
   *
   * @throws {LocalApiError} if no manager admits or reaches this host; the host is then unchanged
   * @throws {Error} if the node cannot start; the host then tells the managers that it has left
   */
  async join(request: JoinClusterRequest): Promise<void> {
    await this.#entering(async () => {
      const digest = digestOfToken(request.JoinToken);
      if (digest === undefined) throw malformed('invalid join token', 'JoinToken');
      if (this.#member !== undefined) return await this.#joinAgain(this.#member, request, digest);
      await (await this.#deps.orphan()).requireNone();
      const addresses = await chooseAddresses(KERNEL_TABLES, request, this.#options);
      const { key, joined } = await requestJoin(request.RemoteAddrs, digest, (client) =>
        this.#joinThrough(client, request, addresses),
      );
      try {
        const managers = request.RemoteAddrs;
        const member = await this.#become(joined, { ...addresses, key, managers });
        member.connect();
        await untilReady(member.node);
        await member.followRole();
      } catch (error) {
        if (error instanceof HttpError) throw this.#postponePromotion(error);
        // The managers have admitted the node, which must not stay listed as ready.
        await reportLeave(this.#deps.log, request.RemoteAddrs, { ...joined, key });
        throw error;
      }
    });
  }

  /** Runs the port test, and only then creates this host's keys and asks for admission. */
  async #joinThrough(
    client: ManagerClient,
    { JoinToken: token, Availability, SkipPortTest }: JoinClusterRequest,
    addresses: ChosenAddresses,
  ): Promise<{ readonly key: string; readonly joined: JoinResponse }> {
    const availability = Availability || 'active';
    if (SkipPortTest !== true && this.#options.skipsPortTest !== true) {
      const { gossipPort, hostname } = this.#options;
      const { port: managerPort } = splitHostPort(addresses.listenAddress, MANAGER_PORT);
      const host = { ...addressesAt(addresses.underlay), token, gossipPort, managerPort };
      await runPortTest(client, { ...host, hostname, availability }, this.#deps.log);
    }
    const { key, ...joining } = await this.#joinRequest(addresses);
    const etcdVersions = await ownEtcdVersions();
    return { key, joined: await client.join({ ...joining, availability, token, etcdVersions }) };
  }

  /** Runs `init` or `join` exclusively. Deletes new keys if the host ends up outside a cluster. */
  #entering<Result>(change: () => Promise<Result>): Promise<Result> {
    return this.#deps.changes.run(async () => {
      try {
        return await change();
      } finally {
        if (this.#member === undefined && this.#writesKeys) await this.#deps.files.removeKeys();
        this.#writesKeys = false;
      }
    });
  }

  /** Creates a cluster, or restores one from a backup, and makes this host its first node. */
  async #create(request: InitRequest): Promise<void> {
    const { ForceNewCluster: isForced = false } = request;
    const requested = clusterInitOptions(request);
    const backup = await this.#prepareInit(request);
    const addresses = await chooseAddresses(KERNEL_TABLES, request, this.#options);
    const { key, ...joining } = await this.#joinRequest(addresses);
    const own = cidrOfOne(parseIp(advertisedAddressOf(addresses.underlay)));
    const cluster = {
      dataPathPort: this.#options.dataPathPort,
      hostRoutes: [
        ...(await hostRoutes(KERNEL_TABLES, HOST_DEVICE)),
        ...(await readHostSubnets(HOST_DEVICE)).filter(({ isRouted }) => isRouted !== true),
        { destination: formatIpCidr(own), holder: 'the advertised address' },
      ],
      ...requested,
      spec: specOfNewCluster(request, joining),
    };
    const { log } = this.#deps;
    const options = managerOptions(this.#options, log, addresses, () => this.#member);
    const { ManagerServer } = await loadManager();
    const manager = await ManagerServer.create(options, cluster, {
      settings: stateSettings(request.State),
      backup,
    });
    try {
      const availability = request.Availability || 'active';
      const joined = await manager.join({ ...joining, availability });
      if (!isForced) await manager.requireNoLeader({ ...joined, key });
      const managers = [formatHostPort(addresses.underlay.address, joining.managerPort)];
      const member = await this.#become(joined, { ...addresses, key, managers, manager });
      await manager.serve(member.certificate.identity);
      await manager.waitForLeader();
      member.connect();
      await untilReady(member.node);
    } catch (error) {
      await this.#abandon(manager);
      throw error;
    }
  }

  /**
   * Throws a `LocalApiError` if this host is in a cluster, or has a cluster state on disk. If a
   * backup is to replace a damaged state, the host first leaves the damaged cluster.
   *
   * @returns the verified backup of a restore
   * @throws {MemberError} if managed etcd lacks a fit program; the host is then unchanged
   */
  async #prepareInit({ Restore: restore, State }: InitRequest): Promise<Backup | undefined> {
    const replacesDamaged = restore !== undefined && this.#member?.manager?.isDamaged === true;
    if (!replacesDamaged) this.#requireNoCluster();
    if (stateSettings(State).kind === 'members') await programForNewMember();
    const backup = restore && (await readRestored(restore));
    if (replacesDamaged) await this.#deps.forget(true);
    await (await this.#deps.orphan()).requireNone(restore !== undefined);
    return backup;
  }

  /** Deletes a newly created cluster after this host failed to become its first node. */
  async #abandon(manager: ManagerServer): Promise<void> {
    await this.#deps.files.identity.remove();
    await (this.#member === undefined ? manager.leave() : this.#deps.forget());
  }

  /** Plans another attempt to promote a node that has joined, and returns the join's 503. */
  #postponePromotion(cause: HttpError): LocalApiError {
    this.#member?.retryRole();
    const message = `This node has joined, and becomes a manager automatically once this is resolved: ${cause.message}`;
    return new LocalApiError(503, message, { cause });
  }

  /** Reconnects with a certificate outside its dates, after a move of the managers, or a recovery. */
  async #joinAgain(
    member: JoinedHost,
    request: JoinClusterRequest,
    digest: Uint8Array,
  ): Promise<void> {
    const { node, certificate, recovery } = member;
    const { RemoteAddrs: managers } = request;
    if (node === undefined || node.claim.refusal !== undefined) return this.#requireNoCluster();
    const { isValid } = certificate;
    if (isValid) {
      if (node.leader.manager !== undefined) {
        if (!(await recovery.isManagedAt(managers))) return this.#requireNoCluster();
        if (!node.session.isOutdated) return; // The node has already reconnected to the recovered cluster.
      }
      await seekManagers(node, managers, () => node.session.isUnknown);
    }
    if (!isValid || node.session.isUnknown) {
      await this.#certifyAgain(member, request, digest);
      await seekManagers(node, managers);
    }
  }

  /** Renews for a rejoin. The old certificate identifies the node, and the token authorizes. */
  async #certifyAgain(
    { certificate, underlay, identity }: JoinedHost,
    request: JoinClusterRequest,
    digest: Uint8Array,
  ): Promise<void> {
    const { listenAddress } = identity;
    const { key, ...joining } = await this.#joinRequest({ underlay, listenAddress });
    const availability = request.Availability || 'active';
    const joined = await requestJoin(
      request.RemoteAddrs,
      digest,
      (client) => client.join({ ...joining, availability, token: request.JoinToken }),
      certificate.identity,
    );
    await certificate.replace({ certificate: joined.certificate, trust: joined.trust, key });
  }

  #requireNoCluster(): void {
    if (this.#member === undefined) return;
    throw new LocalApiError(
      503,
      'This node is already part of a swarm. Use "docker swarm leave" to leave this swarm and join another one.',
    );
  }

  async #joinRequest(addresses: ChosenAddresses): Promise<HostJoinRequest> {
    const { encryptionKey } = this.#deps.files;
    this.#writesKeys = this.#member === undefined;
    // Peers tell nodes apart by this key, so a new node must not inherit that of a lost identity.
    if (this.#writesKeys) await encryptionKey.remove();
    return await newJoinRequest(this.#options, addresses, await encryptionKey.load());
  }

  /** Saves a join response, with the keys in separate files, and starts the node. */
  async #become(
    { gossipKeys, certificate, trust, ...joined }: JoinResponse,
    { key, underlay, wanted, listenAddress, managers, manager }: Joining,
  ): Promise<JoinedHost> {
    if (gossipKeys === undefined) await this.#deps.files.gossipKeys.remove();
    else await this.#deps.files.gossipKeys.write(gossipKeys);
    const tls = { certificate, trust, key };
    await this.#deps.files.certificate.write(tls);
    const { device, mtuBytes } = underlay;
    const identity = {
      ...joined,
      listenAddress,
      managers: [...managers],
      ...addressesAt(underlay),
      addressChoice: { device, mtuBytes, ...(wanted && { wanted }), ...flagsOf(this.#options) },
      gossipPort: this.#options.gossipPort,
      generation: SYSTEM_CLOCK.epochMs(),
    };
    await this.#deps.files.identity.write(identity);
    try {
      return await this.#deps.enter({ identity, tls, underlay, ...(manager && { manager }) });
    } catch (error) {
      await this.#deps.files.identity.remove();
      throw error;
    }
  }
}

async function readRestored({ Path, Content, Secret }: RestoreRequest): Promise<Backup> {
  const { readBackup } = await import('../store/backup.ts');
  const content = Content === undefined ? undefined : Buffer.from(Content);
  return await readBackup(Path ?? 'the input', Secret, content);
}

/** Tells a manager that a node leaves. Only logs a failure. */
export async function reportLeave(
  log: Log,
  managers: readonly string[],
  tls: Caller,
): Promise<void> {
  const requests = new ManagerRequests({ trust: () => tls, managers: () => managers });
  await requests.call(PEER_ROUTES.NodeLeave, {}).catch((error: unknown) => {
    log.warn({ error: String(error) }, 'cannot report the leave to a manager');
  });
}

/**
 * Applies an init request's `Spec` through the `api` of the cluster that it recovered. Omitted
 * settings stay. Throws a `LocalApiError` if the manager refuses.
 */
async function applySpec(api: FetchHandler, request: ClusterSpecRequest): Promise<void> {
  if (Object.keys(request).length === 0) return;
  const call = managerCall(api, 'The cluster is recovered, but keeps its old settings');
  const { Spec, Version } = await call<Swarm>('/swarm');
  const merged = mergeSpecs(Spec, request);
  if (!isDeepStrictEqual(merged, Spec))
    await call(`/swarm/update?version=${Version.Index}`, merged);
}
