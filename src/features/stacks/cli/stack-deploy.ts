import {
  type AgentClient,
  isNameTaken,
  REQUESTS_AT_ONCE,
} from '../../../cli/common/agent-client.ts';
import { isExpected, refused } from '../../../cli/common/cli-error.ts';
import type { Service } from '../../../cli/common/docker-types.ts';
import type { Terminal } from '../../../cli/common/terminal.ts';
import type { WaitTarget } from '../../../cli/service/service-progress.ts';
import type { ImageResolver } from '../../../cli/spec/image-resolver.ts';
import { mapConcurrently } from '../../../core/promises.ts';
import { NAMESPACE_LABEL } from '../../../protocol/docker/namespace.ts';
import { DENY_BY_DEFAULT_OPTION } from '../../../protocol/options/traffic-rules.ts';
import { bindReferences, type ServiceSpec } from '../compose/api-objects.ts';
import type { ServicePlan } from '../compose/convert/convert-service.ts';
import type { StackPlan } from '../compose/stack-plan.ts';
import { unusedVersions, type Version, withVersions } from './content-versions.ts';
import { changedDefaults, unknownRuleNames, withLiftedRestrictions } from './stack-access.ts';
import { adoptExisting } from './stack-adoption.ts';
import { existingIds, listChanges, type ObjectIds, type StackChange } from './stack-changes.ts';
import {
  checkStack,
  type Found,
  findObjects,
  hasStack,
  leftWriters,
  networkDifferences,
  outdatedServices,
} from './stack-checks.ts';
import { tryChanges } from './stack-dry-run.ts';
import { showWarnings } from './stack-files.ts';
import { previewChange } from './stack-preview.ts';
import { removeStack } from './stack-remove.ts';
import type { VariableMask } from './variable-mask.ts';

export interface DeployFlags {
  /** True to remove the stack's services that the Compose files do not define. */
  readonly prune?: boolean;
  /** Present to print the changes, without these values, instead of making them. */
  readonly dryRun?: VariableMask | undefined;
}

/** One run of `stack deploy`. Matching objects stay unchanged, so a second run does nothing. */
export class StackDeployment {
  readonly #client: AgentClient;
  readonly #terminal: Terminal;
  readonly #images: ImageResolver;
  readonly #plan: StackPlan;

  constructor(client: AgentClient, terminal: Terminal, images: ImageResolver, plan: StackPlan) {
    this.#client = client;
    this.#terminal = terminal;
    this.#images = images;
    this.#plan = plan;
  }

  /**
   * Creates or updates the stack's networks, secrets, configs and services.
   *
   * @returns the services to wait for
   * @throws {StackError} before any change, if the stack conflicts with the cluster's objects or
   *   the manager would refuse a part of it
   */
  async run({ prune = false, dryRun }: DeployFlags): Promise<WaitTarget[]> {
    const stored = await findObjects(this.#client);
    checkStack(this.#plan, stored);
    const lifted = withLiftedRestrictions(await this.#withImages(stored), stored);
    const versioned = await withVersions(this.#client, lifted, stored);
    const { found } = versioned;
    const { plan, warnings } = adoptExisting(versioned.plan, found);
    const unknown = unknownRuleNames(plan, found);
    showWarnings(this.#terminal, [...versioned.warnings, ...warnings, ...unknown]);
    if (!prune) this.#warnAll(leftWriters(plan, found));
    const changes = listChanges(plan, found, prune ? outdatedServices(plan, found) : []);
    const tried = await tryChanges(this.#client, plan, changes, existingIds(found));
    if (typeof tried === 'string') this.#warn(`Cannot check the stack in advance: ${tried}`);
    else if (dryRun) this.#warnAll(tried); // A deployment gets them again with each change.
    this.#warnAboutNetworks(found);
    const unused = await unusedVersions(this.#client, versioned, changes);
    if (dryRun) {
      this.#preview(changes, unused, found, dryRun);
      return [];
    }
    try {
      const deployed = await this.#apply(changes, existingIds(found));
      // A network begins to deny only after the services have their rules.
      for (const { name, value } of changedDefaults(plan, found)) {
        this.#print(`Updating network ${name}`);
        await this.#client.updateNetwork(name, value);
      }
      for (const version of unused) await this.#removeVersion(version);
      return deployed;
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

  /** Returns the services that an earlier run has removed, and whose tasks have yet to stop. */
  async leftovers(targets: readonly WaitTarget[]): Promise<WaitTarget[]> {
    const tasks = await this.#client.tasks({ label: [`${NAMESPACE_LABEL}=${this.#plan.name}`] });
    const ids = new Set(tasks.map(({ ServiceID = '' }) => ServiceID));
    for (const { id } of targets) ids.delete(id);
    return [...ids].map((id) => ({ id, removed: { ID: id } }));
  }

  #preview(
    changes: readonly StackChange[],
    unused: readonly Version[],
    found: Found,
    mask: VariableMask,
  ): void {
    const ids = existingIds(found);
    const others = [
      ...changedDefaults(this.#plan, found).map(
        ({ name, value }) => `Would update network ${name}\n  ${DENY_BY_DEFAULT_OPTION}: ${value}`,
      ),
      ...unused.map(({ kind, content }) => `Would remove ${kind} ${content.Spec?.Name}`),
    ];
    for (const line of changes.flatMap((change) => previewChange(change, ids, mask)))
      this.#print(line);
    for (const line of others) this.#print(line);
    const isSame = others.length === 0 && changes.every(({ action }) => action === 'keep');
    this.#print(isSame ? 'Nothing would change' : 'Dry run: nothing was changed');
  }

  /** Only warns about a refusal, because the deployment itself has succeeded. */
  async #removeVersion({ kind, content: { ID = '', Spec } }: Version): Promise<void> {
    this.#print(`Removing ${kind} ${Spec?.Name}`);
    await this.#client.removeContent(kind, ID, this.#warn).catch((error: unknown) => {
      if (!isExpected(error)) throw error;
      this.#warn(`Cannot remove ${kind} ${Spec?.Name}: ${error.message}`);
    });
  }

  /** Resolves the services' images. Unreadable credentials thus fail before any change. */
  async #withImages(found: Found): Promise<StackPlan> {
    const resolve = async (service: ServicePlan): Promise<ServicePlan> => {
      await this.#images.registryAuth(service.spec);
      const stored = found.services.get(service.spec.Name)?.Spec;
      return { ...service, spec: await this.#images.resolve(service.spec, stored) };
    };
    const services = await mapConcurrently(this.#plan.services, REQUESTS_AT_ONCE, resolve);
    return { ...this.#plan, services };
  }

  async #apply(changes: readonly StackChange[], ids: ObjectIds): Promise<WaitTarget[]> {
    const deployed: WaitTarget[] = [];
    const released = new Map<string, Service>(); // The map is BOUNDED by the stack's services.
    for (const change of changes) {
      if (change.action === 'release') {
        this.#print(`Moving HTTP routes away from service ${change.spec.Name}`);
        await this.#client.updateService(change.existing, change.spec);
        released.set(change.spec.Name, await this.#client.service(change.existing.ID ?? ''));
      } else if (change.action === 'remove') {
        this.#print(`Removing service ${change.existing.Spec?.Name}`);
        const { ID: id = '' } = change.existing;
        await this.#client.removeService(id);
        deployed.push({ id, removed: change.existing });
      } else if (change.kind === 'service') {
        const existing = released.get(change.spec.Name);
        const current = existing === undefined ? change : { ...change, existing };
        deployed.push(await this.#deployService(current, bindReferences(change.spec, ids)));
      } else if (change.action === 'update') {
        await this.#client.updateContent(change.kind, change.existing, change.spec, this.#warn);
      } else {
        const name = change.spec.Name;
        this.#print(`Creating ${change.kind} ${name}`);
        ids[`${change.kind}s`].set(name, (await this.#create(change)) ?? name);
      }
    }
    return deployed;
  }

  /** Removes a partly created stack after a refusal, which a retry would only repeat. */
  async #removeAfter(error: unknown): Promise<void> {
    if (!isExpected(error) || error.detail.code === 'UNREACHABLE') return;
    try {
      await removeStack(this.#client, this.#terminal, this.#plan.name);
    } catch (failure) {
      if (!isExpected(failure)) throw failure;
      this.#warn(`Cannot remove what was created of the stack: ${failure.message}`);
    }
  }

  #warnAboutNetworks({ networks }: Found): void {
    for (const request of this.#plan.networks) {
      const existing = networks.get(request.Name);
      const fields = existing === undefined ? [] : networkDifferences(existing, request);
      if (fields.length === 0) continue;
      this.#warn(
        `network ${request.Name} already exists and was not updated: a network cannot change ` +
          `its ${fields.join(', ')}`,
      );
    }
  }

  /** Creates a network, secret or config, and returns its ID. */
  async #create(change: Exclude<StackChange, { kind: 'service' }>): Promise<string | undefined> {
    if (change.kind !== 'network') {
      return (await this.#client.createContent(change.kind, change.spec, this.#warn)).ID;
    }
    const { Id: id, Warning: warning } = await this.#client.createNetwork(change.spec);
    if (warning) this.#warn(warning);
    return id;
  }

  async #deployService(
    change: Extract<StackChange, { kind: 'service' }>,
    spec: ServiceSpec,
  ): Promise<WaitTarget> {
    const name = spec.Name;
    const auth = await this.#images.registryAuth(spec);
    if (change.action === 'create') {
      this.#print(`Creating service ${name}`);
      const { ID: id = '', Warnings: warnings } = await this.#client.createService(spec, auth);
      this.#warnAll(warnings);
      return { id, name, warnings };
    }
    const id = change.existing.ID ?? name;
    // The API never returns credentials, so only an update can tell whether they differ.
    if (change.action === 'keep' && auth === undefined) {
      this.#print(`Service ${name} is up to date (id: ${id})`);
      return { id, name, action: 'keep' };
    }
    this.#print(`Updating service ${name} (id: ${id})`);
    const { Warnings: warnings } = await this.#client.updateService(change.existing, spec, auth);
    this.#warnAll(warnings);
    return { id, name, warnings };
  }

  #warnAll(warnings: readonly string[] | null | undefined): void {
    for (const warning of warnings ?? []) this.#warn(warning);
  }

  #print(text: string): void {
    this.#terminal.write(`${text}\n`);
  }

  readonly #warn = (text: string): void => {
    this.#terminal.writeError(`Warning: ${text}\n`);
  };
}
