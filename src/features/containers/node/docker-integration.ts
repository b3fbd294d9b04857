import { invariant } from '../../../core/invariant.ts';
import { isSameJson } from '../../../core/json-values.ts';
import { Selection } from '../../../core/list-changes.ts';
import type { Scope } from '../../../core/scope.ts';
import type { EngineInfo } from '../../../io/docker/engine-objects.ts';
import type { HostEngine } from '../../../node/common/shared-deps.ts';
import type { Node } from '../../../node/node.ts';
import type { FailedCheck } from '../../../protocol/messages/doctor-examination.ts';
import type { NodeDescription, ServiceAssignment } from '../../../protocol/session-protocol.ts';
import type { DockerRuntime } from '../../../runtime/docker/docker-runtime.ts';
import { VolumeJournal } from '../../../runtime/docker/volume-journal.ts';
import type { Translator } from './container-api.ts';
import { ContainerDiscovery } from './container-discovery.ts';
import { ContainerNetworks } from './container-networks.ts';
import { dockerRuntime } from './container-tasks.ts';
import { DeviceWatch } from './device-watch.ts';
import { checkBridgeClients, followBridges } from './engine-bridges.ts';
import { EngineDisk } from './engine-disk.ts';
import { ToolSocket } from './tool-socket.ts';

/** Time for which a node that leaves its cluster waits for an unreachable engine. */
const LEAVE_TIMEOUT_MS = 30_000;

/**
 * Use of the host's Docker Engine, which may be unreachable at any time: container tasks, the
 * network driver, discovery by label, and the engine's version and plugins.
 */
export class DockerIntegration {
  readonly disk: EngineDisk;
  readonly volumes: VolumeJournal;
  readonly #toolSocket: ToolSocket;
  readonly #node: Node;
  readonly #engine: HostEngine;
  readonly #scope: Scope;
  readonly #facts: EngineFacts;
  readonly #devices: DeviceWatch;
  readonly #unfollowBridges: () => Promise<void>;
  /** Local Docker networks that represent cluster networks. Undefined until {@link loadSaved}. */
  #networks: ContainerNetworks | undefined;
  #discovery: ContainerDiscovery | undefined;

  constructor(node: Node, engine: HostEngine, scope: Scope) {
    const onChanged = (): void => node.session.descriptionChanged();
    const onConnected = async (): Promise<void> => {
      this.disk.locate(this.#facts.info?.dataDirectory);
      await this.#toolSocket.prepare();
    };
    const withDevices = new Selection<ServiceAssignment>(({ devices }) => devices !== undefined);
    const services = () => withDevices.of(node.known.services);
    this.#node = node;
    this.#engine = engine;
    this.#scope = scope;
    this.disk = new EngineDisk(node, engine, scope);
    this.#toolSocket = scope.own(
      new ToolSocket(node, scope, engine.sockets, () => this.#facts.info),
    );
    this.#facts = scope.own(new EngineFacts(engine, { onChanged, onConnected }));
    this.#unfollowBridges = followBridges(engine, (names) => node.publishedPorts.passEngine(names));
    scope.defer(this.#unfollowBridges);
    const { stateDir, identity } = node.options;
    const journal = { path: `${stateDir}/volumes.json`, clusterId: identity.clusterId };
    this.volumes = new VolumeJournal({ scope, onChanged }, journal);
    const docker = scope.own(this.#makeDocker());
    node.tasks.useDocker(docker, () => docker.isAwayFor(LEAVE_TIMEOUT_MS));
    this.#devices = new DeviceWatch({ scope, engine, services, onChanged });
  }

  /** Undefined until {@link loadSaved}. */
  get networks(): Pick<ContainerNetworks, 'driver' | 'resolver' | 'overlays'> | undefined {
    return this.#networks;
  }

  /** Undefined until {@link loadSaved}. */
  get translator(): Translator | undefined {
    if (this.#networks === undefined) return undefined;
    const statuses = () => this.#node.tasks.executor.statuses();
    return { overlays: this.#networks.overlays, toolSocket: this.#toolSocket, statuses };
  }

  /** Containers that join services by label. Undefined until {@link loadSaved}. */
  get discovery(): ContainerDiscovery | undefined {
    return this.#discovery;
  }

  /** True if the engine is connected, but has not yet described itself. */
  get awaitsFacts(): boolean {
    return this.#engine.watcher.isConnected && this.#facts.info === undefined;
  }

  describe(node: NodeDescription): NodeDescription {
    return this.#devices.describe(this.#facts.describe(node));
  }

  check(): Promise<readonly FailedCheck[]> {
    return checkBridgeClients(this.#facts.info);
  }

  async open(): Promise<void> {
    await Promise.all([this.volumes.loadSaved(), this.disk.loadSaved()]);
  }

  /** @throws {Error} if a file of the network driver is damaged */
  async loadSaved(): Promise<void> {
    await this.#toolSocket.prepare();
    const networks = await ContainerNetworks.loadSaved(this.#node, this.#engine);
    this.#networks = this.#scope.own(networks);
    this.#discovery = this.#scope.own(new ContainerDiscovery(this.#node, this.#engine, networks));
  }

  /** Reopens container endpoints after an agent restart, without waiting for the Docker Engine. */
  async restore(): Promise<void> {
    await Promise.all([this.#networks?.restore(), this.#discovery?.restore()]);
  }

  start(): void {
    this.#toolSocket.start();
    this.#devices.update();
    this.#networks?.start();
    this.#discovery?.start();
  }

  assignmentsChanged(): void {
    this.disk.assignmentsChanged();
    this.#devices.update();
    this.#discovery?.changed();
    if (this.#facts.info !== undefined) void this.#networks?.overlays.sweep();
  }

  /** Removes the overlay interfaces of all containers other than tasks, and the tool socket. */
  async remove(): Promise<void> {
    await this.#unfollowBridges();
    await this.#discovery?.remove();
    if (this.#facts.info !== undefined) await this.#networks?.overlays.sweep([]);
    await this.#networks?.remove();
    await this.#toolSocket.remove();
  }

  #makeDocker(): DockerRuntime {
    const { clock, log } = this.#scope;
    const { known, tasks, names } = this.#node;
    const { identity, runDir } = this.#node.options;
    const { clusterId, nodeId } = identity;
    return dockerRuntime(
      {
        clock,
        log,
        engine: this.#engine,
        images: this.disk.images,
        logs: this.disk.logs,
        scope: this.#scope,
        journal: this.volumes,
        networks: {
          ensure: async (network) => {
            invariant(this.#networks !== undefined, 'networks are loaded before tasks');
            return await this.#networks.forTasks.ensure(network);
          },
          release: async (networkId) => await this.#networks?.overlays.release(networkId),
        },
        network: (id) => known.network(id),
        content: (id) => tasks.content(id),
        mountsOf: (container) => this.#toolSocket.mountsOf(container),
      },
      {
        clusterId,
        nodeId,
        filesDirectory: `${runDir}/task-files`,
        servesNames: names !== undefined,
      },
    );
  }
}

/** Version, plugins and labels of this node's engine, tracked while the engine is reachable. */
export class EngineFacts {
  readonly #onChanged: () => void;
  readonly #unfollow: () => Promise<void>;
  #info: EngineInfo | undefined;

  /** @param deps.onConnected - Called after each connect to the engine. Must not reject. */
  constructor(
    { client, watcher }: Pick<HostEngine, 'client' | 'watcher'>,
    deps: { readonly onChanged: () => void; readonly onConnected: () => Promise<void> },
  ) {
    this.#onChanged = deps.onChanged;
    this.#unfollow = watcher.follow({
      connected: async () => {
        this.#set(await client.info());
        await deps.onConnected();
      },
      disconnected: () => this.#set(undefined),
      event: () => {},
    });
  }

  /** Undefined while the engine is unreachable. */
  get info(): EngineInfo | undefined {
    return this.#info;
  }

  /** Adds the facts of a reachable engine. The node's own labels override the engine's. */
  describe(node: NodeDescription): NodeDescription {
    if (this.#info === undefined) return node;
    const { id, version, plugins, labels } = this.#info;
    return {
      ...node,
      runtimes: [...(node.runtimes ?? []), 'docker'],
      labels: { ...labels, ...node.labels },
      engine: { id, version, plugins },
    };
  }

  async close(): Promise<void> {
    await this.#unfollow();
  }

  #set(info: EngineInfo | undefined): void {
    if (isSameJson(info, this.#info)) return;
    this.#info = info;
    this.#onChanged();
  }
}
