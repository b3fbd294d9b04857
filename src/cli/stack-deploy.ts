import { toBase64 } from '../core/base64.ts';
import type { ContentKind, ContentSpec } from '../core/docker-api.ts';
import { bindReferences, type DataSpec, type ServiceSpec } from '../stack/api-objects.ts';
import { IMAGE_LABEL } from '../stack/namespace.ts';
import type { StackPlan } from '../stack/stack-plan.ts';
import { type AgentClient, isNameTaken } from './agent-client.ts';
import { isExpected, refused } from './cli-error.ts';
import type { Content, Network, Service } from './docker-types.ts';
import {
  checkStack,
  type Found,
  findObjects,
  hasStack,
  isSameSpec,
  networkDifferences,
  outdatedServices,
} from './stack-checks.ts';
import { removeStack } from './stack-remove.ts';
import type { Terminal } from './terminal.ts';

/** Result of creating or updating one service of a stack. */
export interface Deployed {
  readonly id: string;
  readonly name: string;
  /**
   * False if the manager returned a warning for the service. Such a service may never converge, so
   * `stack deploy` does not wait for it.
   */
  readonly isExpectedToRun: boolean;
}

/**
 * One run of `stack deploy`. Objects that already match the Compose files stay unchanged, so a
 * second run changes nothing.
 */
export class StackDeployment {
  readonly #client: AgentClient;
  readonly #terminal: Terminal;
  readonly #plan: StackPlan;

  constructor(client: AgentClient, terminal: Terminal, plan: StackPlan) {
    this.#client = client;
    this.#terminal = terminal;
    this.#plan = plan;
  }

  /**
   * Creates or updates the stack's networks, secrets, configs and services.
   *
   * @param prune - True to remove the stack's services that the Compose files no longer define.
   * @throws {StackError} before any change, if an object that is declared `external` does not exist
   * @throws {CliError} if an object outside the stack has one of the stack's names
   */
  async run(prune: boolean): Promise<Deployed[]> {
    const found = await findObjects(this.#client);
    const pruned = prune ? outdatedServices(this.#plan, found) : [];
    checkStack(this.#plan, found, pruned);
    try {
      return await this.#apply(found, pruned);
    } catch (error) {
      // A name conflict suggests that another client is deploying the same stack. Skip the cleanup,
      // which would remove that client's objects.
      if (isNameTaken(error) && error instanceof Error) {
        throw refused(
          `Cannot deploy stack ${this.#plan.name}: it was changed meanwhile (${error.message}), check it and run the command again`,
          { cause: error },
        );
      }
      if (!hasStack(this.#plan.name, found)) await this.#removeAfter(error);
      throw error;
    }
  }

  async #apply(found: Found, pruned: readonly Service[]): Promise<Deployed[]> {
    // Update existing secrets and configs first. Their data is immutable, so changed data fails the
    // deployment before anything is created.
    await this.#updateContents('config', this.#plan.configs, found.configs);
    await this.#updateContents('secret', this.#plan.secrets, found.secrets);
    for (const service of pruned) {
      this.#print(`Removing service ${service.Spec?.Name}`);
      await this.#client.removeService(service.ID ?? '');
    }
    const networks = await this.#createNetworks(found.networks);
    const secrets = await this.#createContents('secret', this.#plan.secrets, found.secrets);
    const configs = await this.#createContents('config', this.#plan.configs, found.configs);
    const deployed: Deployed[] = [];
    for (const { spec } of this.#plan.services) {
      const bound = bindReferences(spec, { networks, secrets, configs });
      deployed.push(await this.#deployService(bound, found.services.get(spec.Name)));
    }
    return deployed;
  }

  /**
   * Removes a partly created stack after the manager refused one of its objects. A retry with the
   * same Compose files would fail again.
   */
  async #removeAfter(error: unknown): Promise<void> {
    if (!isExpected(error) || error.detail.code === 'UNREACHABLE') return;
    try {
      await removeStack(this.#client, this.#terminal, this.#plan.name);
    } catch (failure) {
      if (!isExpected(failure)) throw failure;
      this.#warn(`Cannot remove what was created of the stack: ${failure.message}`);
    }
  }

  async #createNetworks(found: ReadonlyMap<string, Network>): Promise<Map<string, string>> {
    const ids = new Map<string, string>();
    for (const [name, network] of found) ids.set(name, network.Id ?? name);
    for (const request of this.#plan.networks) {
      const existing = found.get(request.Name);
      if (existing !== undefined) {
        const fields = networkDifferences(existing, request);
        if (fields.length === 0) continue;
        this.#warn(
          `network ${request.Name} already exists and was not updated: a network cannot change ` +
            `its ${fields.join(', ')}`,
        );
        continue;
      }
      this.#print(`Creating network ${request.Name}`);
      const { Id: id, Warning: warning } = await this.#client.createNetwork(request);
      if (warning) this.#warn(warning);
      ids.set(request.Name, id ?? request.Name);
    }
    return ids;
  }

  async #updateContents(
    kind: ContentKind,
    specs: readonly DataSpec[],
    found: ReadonlyMap<string, Content>,
  ): Promise<void> {
    for (const spec of specs) {
      const existing = found.get(spec.Name);
      if (existing === undefined) continue;
      await this.#updateContent(kind, existing, { ...spec, Data: toBase64(spec.Data) });
    }
  }

  async #updateContent(kind: ContentKind, existing: Content, request: ContentSpec): Promise<void> {
    const isKnownSame = existing.Spec?.Data === request.Data;
    if (isKnownSame && isSameSpec({ Labels: existing.Spec?.Labels }, { Labels: request.Labels }))
      return;
    const isKnownOther = existing.Spec?.Data !== undefined && !isKnownSame;
    try {
      if (isKnownOther) throw refused('only updates to Labels are allowed');
      await this.#client.updateContent(kind, existing, request);
    } catch (error) {
      if (!(error instanceof Error) || !error.message.includes('only updates to Labels'))
        throw error;
      throw refused(
        `Cannot update ${kind} ${request.Name}: it exists with other data, which cannot change, ` +
          `expected another name for it (name: in the file), or its removal first`,
        { cause: error },
      );
    }
  }

  /**
   * Creates a stack's missing secrets or configs. Returns the IDs of all secrets or configs in the
   * cluster, by name.
   */
  async #createContents(
    kind: ContentKind,
    specs: readonly DataSpec[],
    found: ReadonlyMap<string, Content>,
  ): Promise<Map<string, string>> {
    // The map is BOUNDED by the cluster's secrets or configs.
    const ids = new Map<string, string>();
    for (const [name, content] of found) ids.set(name, content.ID ?? name);
    for (const spec of specs) {
      if (found.has(spec.Name)) continue;
      this.#print(`Creating ${kind} ${spec.Name}`);
      const request = { ...spec, Data: toBase64(spec.Data) };
      const { ID: id } = await this.#client.createContent(kind, request);
      ids.set(spec.Name, id ?? spec.Name);
    }
    return ids;
  }

  async #deployService(spec: ServiceSpec, existing: Service | undefined): Promise<Deployed> {
    const name = spec.Name;
    if (existing === undefined) {
      this.#print(`Creating service ${name}`);
      const { ID: id = '', Warnings: warnings } = await this.#client.createService(spec);
      return { id, name, isExpectedToRun: this.#warnAll(warnings) };
    }
    const id = existing.ID ?? name;
    const updated = withPreservedFields(spec, existing);
    if (isSameSpec(existing.Spec, updated)) {
      this.#print(`Service ${name} is up to date (id: ${id})`);
      return { id, name, isExpectedToRun: true };
    }
    this.#print(`Updating service ${name} (id: ${id})`);
    const { Warnings: warnings } = await this.#client.updateService(existing, updated);
    return { id, name, isExpectedToRun: this.#warnAll(warnings) };
  }

  /** Prints the given warnings. Returns true if there are no warnings. */
  #warnAll(warnings: readonly string[] | null | undefined): boolean {
    for (const warning of warnings ?? []) this.#warn(warning);
    return (warnings ?? []).length === 0;
  }

  #print(text: string): void {
    this.#terminal.write(`${text}\n`);
  }

  #warn(text: string): void {
    this.#terminal.writeError(`Warning: ${text}\n`);
  }
}

/**
 * Copies `ForceUpdate` and the resolved digest of an unchanged image from the existing service. A
 * redeployment then does not replace tasks needlessly (docker/cli `deploy_composefile.go`).
 */
function withPreservedFields(spec: ServiceSpec, existing: Service): ServiceSpec {
  const { TaskTemplate: template } = spec;
  const before = existing.Spec?.TaskTemplate;
  const image = before?.ContainerSpec?.Image;
  const isSameImage = spec.Labels[IMAGE_LABEL] === existing.Spec?.Labels?.[IMAGE_LABEL];
  return {
    ...spec,
    TaskTemplate: {
      ...template,
      ContainerSpec: {
        ...template.ContainerSpec,
        ...(isSameImage && image !== undefined ? { Image: image } : {}),
      },
      ForceUpdate: before?.ForceUpdate ?? 0,
    },
  };
}
