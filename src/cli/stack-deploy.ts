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

/** A service that was deployed. */
export interface Deployed {
  readonly id: string;
  readonly name: string;
  /** False where the manager had something to say: what is waited for may not come. */
  readonly isExpectedToRun: boolean;
}

/**
 * Makes the cluster have a stack as its plan says. What is there as it should be is left alone, so
 * that a second time changes nothing.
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
   * @param prune - Whether services of the stack that the plan does not have are removed.
   * @throws {StackError} before anything is made, if something that the stack needs is not there
   * @throws {CliError} if something of its names belongs to somebody else
   */
  async run(prune: boolean): Promise<Deployed[]> {
    const found = await findObjects(this.#client);
    const pruned = prune ? outdatedServices(this.#plan, found) : [];
    checkStack(this.#plan, found, pruned);
    try {
      return await this.#make(found, pruned);
    } catch (error) {
      // A concurrent deployment has made the object: that deployment's stack must stay.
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

  async #make(found: Found, pruned: readonly Service[]): Promise<Deployed[]> {
    // Content that exists with other data is refused here, before anything is made.
    await this.#updateContents('config', this.#plan.configs, found.configs);
    await this.#updateContents('secret', this.#plan.secrets, found.secrets);
    for (const service of pruned) {
      this.#say(`Removing service ${service.Spec?.Name}`);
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

  /** Removes a new stack of which the manager refused a part: the same files would be refused again. */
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
      const there = found.get(request.Name);
      if (there !== undefined) {
        const fields = networkDifferences(there, request);
        if (fields.length === 0) continue;
        this.#warn(
          `network ${request.Name} exists, and stays as it is: a network cannot change ` +
            `its ${fields.join(', ')}`,
        );
        continue;
      }
      this.#say(`Creating network ${request.Name}`);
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
      const there = found.get(spec.Name);
      if (there === undefined) continue;
      await this.#updateContent(kind, there, { ...spec, Data: toBase64(spec.Data) });
    }
  }

  async #updateContent(kind: ContentKind, there: Content, request: ContentSpec): Promise<void> {
    const isKnownSame = there.Spec?.Data === request.Data;
    if (isKnownSame && isSameSpec({ Labels: there.Spec?.Labels }, { Labels: request.Labels }))
      return;
    const isKnownOther = there.Spec?.Data !== undefined && !isKnownSame;
    try {
      if (isKnownOther) throw refused('only updates to Labels are allowed');
      await this.#client.updateContent(kind, there, request);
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

  /** @returns ids by name, of all that are there */
  async #createContents(
    kind: ContentKind,
    specs: readonly DataSpec[],
    found: ReadonlyMap<string, Content>,
  ): Promise<Map<string, string>> {
    const ids = new Map<string, string>(); // BOUNDED by the contents of the cluster
    for (const [name, content] of found) ids.set(name, content.ID ?? name);
    for (const spec of specs) {
      if (found.has(spec.Name)) continue;
      this.#say(`Creating ${kind} ${spec.Name}`);
      const request = { ...spec, Data: toBase64(spec.Data) };
      const { ID: id } = await this.#client.createContent(kind, request);
      ids.set(spec.Name, id ?? spec.Name);
    }
    return ids;
  }

  async #deployService(spec: ServiceSpec, there: Service | undefined): Promise<Deployed> {
    const name = spec.Name;
    if (there === undefined) {
      this.#say(`Creating service ${name}`);
      const { ID: id = '', Warnings: warnings } = await this.#client.createService(spec);
      return { id, name, isExpectedToRun: this.#warnAll(warnings) };
    }
    const id = there.ID ?? name;
    const updated = keepingWhatIsNotOurs(spec, there);
    if (isSameSpec(there.Spec, updated)) {
      this.#say(`Service ${name} is up to date (id: ${id})`);
      return { id, name, isExpectedToRun: true };
    }
    this.#say(`Updating service ${name} (id: ${id})`);
    const { Warnings: warnings } = await this.#client.updateService(there, updated);
    return { id, name, isExpectedToRun: this.#warnAll(warnings) };
  }

  /** @returns whether there was nothing to warn of */
  #warnAll(warnings: readonly string[] | null | undefined): boolean {
    for (const warning of warnings ?? []) this.#warn(warning);
    return (warnings ?? []).length === 0;
  }

  #say(text: string): void {
    this.#terminal.write(`${text}\n`);
  }

  #warn(text: string): void {
    this.#terminal.writeError(`Warning: ${text}\n`);
  }
}

/**
 * Tasks are not replaced just because the stack is deployed again: what was forced stays forced, and
 * an image that did not change keeps the digest that it got (docker/cli `deploy_composefile.go`).
 */
function keepingWhatIsNotOurs(spec: ServiceSpec, there: Service): ServiceSpec {
  const { TaskTemplate: template } = spec;
  const before = there.Spec?.TaskTemplate;
  const image = before?.ContainerSpec?.Image;
  const isSameImage = spec.Labels[IMAGE_LABEL] === there.Spec?.Labels?.[IMAGE_LABEL];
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
