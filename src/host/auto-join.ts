import { existsSync } from 'node:fs';
import * as z from 'zod';
import type { AutoJoinOptions } from '../agent-options.ts';
import { type Backoff, backoffMs } from '../core/backoff.ts';
import { errorText } from '../core/coded-error.ts';
import { isIpAddress, parseIp, splitHostPort } from '../core/net/ip.ts';
import type { Scope } from '../core/scope.ts';
import { StoreError } from '../core/store-error.ts';
import { readBoundedFile } from '../io/bounded-file.ts';
import { advertisedAddressOf } from '../io/host-facts.ts';
import { KERNEL_TABLES } from '../io/routing/kernel-tables.ts';
import { SYSTEM_RANDOM } from '../io/system.ts';
import { checkTcpPort } from '../io/tcp-checks.ts';
import { VersionedFile } from '../io/versioned-file.ts';
import { digestOfToken } from '../manager/trust/join-tokens.ts';
import { LocalApiError } from '../node/common/local-api-error.ts';
import { chooseAddresses } from '../node/common/swarm-addresses.ts';
import { PortTestFailure } from '../node/session/port-test-failure.ts';
import { ManagerError } from '../protocol/http/manager-error.ts';
import { MANAGER_PORT } from '../protocol/manager-port.ts';
import type { InitState } from '../protocol/messages/host-messages.ts';
import { ENCRYPTION_OPTION } from '../protocol/options/cluster-labels.ts';
import type { HostOptions } from './host-options.ts';
import { readEtcdState } from './init-options.ts';
import type { MembershipChanges } from './membership-changes.ts';

const RETRY: Backoff = [500, 10_000];
/** Maximum size of the token file. A join token has 85 characters. */
const TOKEN_BYTES_MAX = 4_096;

type Membership = Pick<MembershipChanges, 'identity' | 'obstacle' | 'init' | 'join'>;

/** Settings for init and join, with the facts that identify this host. */
export type AutoJoinSettings = AutoJoinOptions &
  Pick<HostOptions, 'stateDirectory' | 'hostname' | 'advertiseAddress' | 'listenAddress'>;

/**
 * Init or join by the agent's settings, once per state directory, so a host that left or was
 * removed stays outside. A token proves that a cluster exists, so its host never creates one.
 */
export class AutoJoin {
  readonly #membership: Membership;
  readonly #scope: Scope;
  readonly #settings: AutoJoinSettings;
  /** File whose existence records that this host has been in a cluster. */
  readonly #marker: VersionedFile<object>;
  #isDone: boolean;
  #reason = 'the first attempt is running';

  constructor(membership: Membership, scope: Scope, settings: AutoJoinSettings) {
    this.#membership = membership;
    this.#scope = scope;
    this.#settings = settings;
    const path = `${settings.stateDirectory}/auto-join.json`;
    this.#marker = new VersionedFile(path, { schema: z.object({}), migrations: [] });
    this.#isDone = existsSync(path);
  }

  /** Reason why this host is not in a cluster. Undefined while the host is in one. */
  get problem(): string | undefined {
    if (this.#membership.identity !== undefined) return undefined;
    if (!this.#isDone) return `This host has not entered a cluster yet: ${this.#reason}`;
    return (
      'This host has been in a cluster, so the agent ignores its settings for init and join. ' +
      `To apply them again, remove ${this.#marker.path} and restart the agent`
    );
  }

  /** Repeats the attempt until this host is in a cluster, or the scope closes. Never rejects. */
  async run(): Promise<void> {
    await this.noteMembership();
    if (this.#isDone && this.problem !== undefined) {
      this.#scope.log.warn({ problem: this.problem }, 'settings for init and join are ignored');
    }
    let failures = 0;
    try {
      while (!this.#isDone && !this.#scope.isClosed) {
        const reason = await this.#attempt();
        if (reason !== undefined) {
          if (reason !== this.#reason)
            this.#scope.log.warn({ reason }, 'waiting to enter a cluster');
          this.#reason = reason;
          failures += 1;
          // The jitter spreads the requests of hosts that started together.
          const waitMs = (backoffMs(RETRY, failures) * (1 + SYSTEM_RANDOM.next())) / 2;
          await this.#scope.pause(waitMs);
        }
        await this.noteMembership();
      }
    } catch (error) {
      // The node cannot start on this host. Each further join would add a dead node to the cluster.
      this.#reason = `${errorText(error)}. Restart the agent to try again`;
      this.#scope.log.error({ error: String(error) }, 'cannot enter a cluster');
    }
  }

  /** Ends the attempts for good if this host is in a cluster, or has the files of one. */
  async noteMembership(): Promise<void> {
    const { identity, obstacle } = this.#membership;
    if (identity === undefined && obstacle === undefined) return;
    this.#isDone = true;
    if (existsSync(this.#marker.path)) return;
    await this.#marker.write({}).catch((error: unknown) => {
      this.#scope.log.warn(
        { error: String(error) },
        'cannot record that this host is in a cluster',
      );
    });
  }

  /** Tries once. Returns the reason of a failure that may pass, or undefined after a success. */
  async #attempt(): Promise<string | undefined> {
    const { tokenPath } = this.#settings;
    let token: string;
    let isFirst: boolean;
    try {
      token = tokenPath === undefined ? '' : await readToken(tokenPath);
      isFirst = await this.#isFirstNode();
    } catch (error) {
      return errorText(error);
    }
    if (token === '') {
      return isFirst ? await this.#init() : `waiting for a join token in ${tokenPath}`;
    }
    const reasons = await this.#join(token);
    if (reasons === undefined) return undefined;
    const guard =
      `the token in ${tokenPath} shows that a cluster exists, so this host creates none. ` +
      'Restore a backup with "weft init --restore", or remove the token for a new cluster';
    return [...reasons, ...(isFirst ? [guard] : [])].join('; ');
  }

  /** Creates the cluster, unless another manager runs. Returns the reason of a failure. */
  async #init(): Promise<string | undefined> {
    const { tokenPath, addressPools, encryption, etcd } = this.#settings;
    const running = await this.#findOtherManager();
    if (running !== undefined) {
      return `a manager listens at ${running}, so this host creates no cluster: waiting for a join token in ${tokenPath}`;
    }
    let State: InitState | undefined;
    try {
      State = etcd && (await readEtcdState(etcd));
    } catch (error) {
      return errorText(error);
    }
    const spec = encryption && { Spec: { Labels: { [ENCRYPTION_OPTION.label]: encryption } } };
    const request = { DefaultAddrPool: [...addressPools], ...spec, ...(State && { State }) };
    return await this.#enter('cluster initialized', () => this.#membership.init(request));
  }

  /** Returns an address to join whose port is open. Only a manager of a cluster opens it. */
  async #findOtherManager(): Promise<string | undefined> {
    const { managers, initNode } = this.#settings;
    const others = managers.filter((manager) => manager !== initNode);
    const states = await Promise.all(
      others.map((manager) => checkTcpPort(splitHostPort(manager, MANAGER_PORT))),
    );
    return others[states.indexOf('open')];
  }

  /** Asks each manager in turn. Returns the reasons of the failures, or undefined after a success. */
  async #join(token: string): Promise<readonly string[] | undefined> {
    const { managers, tokenPath } = this.#settings;
    if (digestOfToken(token) === undefined) {
      return [`cannot use ${tokenPath}: expected the output of "weft join-token --quiet worker"`];
    }
    const reasons: string[] = [];
    for (const manager of managers) {
      const reason = await this.#enter('cluster joined', () =>
        this.#membership.join({ JoinToken: token, RemoteAddrs: [manager] }),
      );
      if (reason === undefined) return undefined;
      reasons.push(`cannot join ${manager}: ${reason}`);
    }
    return reasons;
  }

  /** Runs init or join, unless the agent stops or an operator was faster. Returns a refusal. */
  async #enter(success: string, change: () => Promise<unknown>): Promise<string | undefined> {
    const isOver = this.#isDone || this.#scope.isClosed;
    if (isOver || this.#membership.identity !== undefined) return undefined;
    try {
      await change();
      this.#scope.log.info({}, success);
      return undefined;
    } catch (error) {
      if (error instanceof PortTestFailure) return error.forSettings;
      if (error instanceof LocalApiError || error instanceof ManagerError) return error.message;
      // An external etcd may start later, or hold another cluster.
      if (error instanceof StoreError && this.#settings.etcd !== undefined) return error.message;
      throw error;
    }
  }

  /** Checks whether the settings select this host to create the cluster. */
  async #isFirstNode(): Promise<boolean> {
    const { init, initNode, hostname } = this.#settings;
    if (initNode === undefined) return init;
    if (!isIpAddress(initNode)) return initNode.toLowerCase() === hostname.toLowerCase();
    // Only the advertised address counts. Many hosts share other addresses, such as that of docker0.
    const { underlay } = await chooseAddresses(KERNEL_TABLES, {}, this.#settings);
    return parseIp(initNode) === parseIp(advertisedAddressOf(underlay));
  }
}

/** Reads the token file. Returns an empty string if the file is missing or blank. */
async function readToken(path: string): Promise<string> {
  return new TextDecoder().decode(await readBoundedFile(path, TOKEN_BYTES_MAX)).trim();
}
