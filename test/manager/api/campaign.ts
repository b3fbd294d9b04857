import type { Test } from 'tap';
import { settle } from '../../support/manager/manager-lab.ts';
import type { ApiDocument, Operation } from '../../support/manager/openapi.ts';
import { type ApiAnswer, ApiLab, type ApiRequest, type HostRole } from './api-lab.ts';
import { BODIES, CONFIG_ID, PREPARATIONS, SECRET_ID } from './sound-requests.ts';

/** Maximum number of changes to one lab before a fresh lab replaces it. */
const CHANGES_MAX = 40;
const MESSAGE_LENGTH_MAX = 1_000;
const PROBLEMS_SHOWN = 40;

/**
 * Inspect operation for each create or update operation. `in` names the response field that holds
 * the submitted body.
 */
const SHOWN_BY: Readonly<Record<string, { readonly show: string; readonly in?: string }>> = {
  ServiceCreate: { show: 'ServiceInspect', in: 'Spec' },
  ServiceUpdate: { show: 'ServiceInspect', in: 'Spec' },
  NodeUpdate: { show: 'NodeInspect', in: 'Spec' },
  SwarmUpdate: { show: 'SwarmInspect', in: 'Spec' },
  SecretCreate: { show: 'SecretInspect', in: 'Spec' },
  SecretUpdate: { show: 'SecretInspect', in: 'Spec' },
  ConfigCreate: { show: 'ConfigInspect', in: 'Spec' },
  ConfigUpdate: { show: 'ConfigInspect', in: 'Spec' },
  NetworkCreate: { show: 'NetworkInspect' },
  AddressPoolCreate: { show: 'AddressPoolInspect' },
};
const DELETED_BY: Readonly<Record<string, string>> = {
  ServiceCreate: 'ServiceDelete',
  SecretCreate: 'SecretDelete',
  ConfigCreate: 'ConfigDelete',
  NetworkCreate: 'NetworkDelete',
  AddressCreate: 'AddressDelete',
  AddressPoolCreate: 'AddressPoolDelete',
};

/**
 * Harness that sends requests to a manager with one object of each kind. Collects invalid responses
 * and unexpected changes to the cluster store.
 */
export class Campaign {
  readonly problems: string[] = [];
  readonly #document: ApiDocument;
  readonly #role: HostRole;
  #lab: ApiLab | undefined;
  #stored = '';
  #ids: Readonly<Record<string, string>> = {};
  #changes = 0;
  /** Last version that an inspection gave. It holds until the next write to the store. */
  #version: { readonly key: string; readonly index: string } | undefined;

  constructor(t: Test, document: ApiDocument, role: HostRole = 'manager') {
    this.#document = document;
    this.#role = role;
    t.teardown(() => this.#lab?.stop());
  }

  async #ready(): Promise<ApiLab> {
    if (this.#lab !== undefined && this.#changes < CHANGES_MAX) return this.#lab;
    this.#lab?.stop();
    const lab = await ApiLab.start(this.#document, this.#role);
    await lab.call('NetworkCreate', { body: { Name: 'app', Driver: 'overlay' } });
    const secret = await lab.call('SecretCreate', { body: { Name: 'key', Data: btoa('x') } });
    const config = await lab.call('ConfigCreate', { body: { Name: 'conf', Data: btoa('x') } });
    this.#ids = { [SECRET_ID]: secret.body?.ID, [CONFIG_ID]: config.body?.ID };
    await lab.call('ServiceCreate', { rawBody: this.#fill(JSON.stringify(BODIES.ServiceUpdate)) });
    await lab.settle();
    this.#lab = lab;
    this.#changes = 0;
    this.#version = undefined;
    this.#stored = await lab.everything();
    return lab;
  }

  /** Replaces the ID placeholders in a request body with the IDs of the current lab's objects. */
  async fill(text: string): Promise<string> {
    await this.#ready();
    return this.#fill(text);
  }

  #fill(text: string): string {
    return Object.entries(this.#ids).reduce(
      (filled, [mark, id]) => filled.replaceAll(mark, id),
      text,
    );
  }

  /**
   * Sends a request. Records a problem if the response is invalid or a failed request changed the
   * store.
   */
  async ask(operation: Operation, request: ApiRequest, about: string): Promise<ApiAnswer> {
    const lab = await this.#ready();
    for (const [id, body] of Object.entries(PREPARATIONS[operation.id] ?? {})) {
      await lab.call(id, { body });
      await lab.settle();
      this.#stored = await lab.everything();
    }
    const answer = await lab.call(operation.id, await this.#withVersion(lab, operation, request));
    this.note(operation, about, answerProblems(answer));
    const stored = await lab.everything();
    if (answer.status >= 400 && stored !== this.#stored) {
      this.note(operation, about, [`${answer.status}, but the store changed`]);
    }
    this.#stored = stored;
    return answer;
  }

  /**
   * Adds the object's current version to an update request, unless the request already has a
   * version.
   */
  async #withVersion(lab: ApiLab, { id, parameters }: Operation, request: ApiRequest) {
    const shown = SHOWN_BY[id]?.show;
    const isVersioned = parameters.some(({ name }) => name === 'version');
    if (!isVersioned || shown === undefined || 'version' in (request.query ?? {})) return request;
    const key = `${shown} ${request.id} ${lab.lab.manager.state.revision}`;
    if (this.#version?.key !== key) {
      const { body } = await lab.call(shown, request.id === undefined ? {} : { id: request.id });
      this.#version = { key, index: String(body?.Version?.Index) };
    }
    return { ...request, query: { ...request.query, version: this.#version.index } };
  }

  /**
   * Inspects the object that a request created or updated. Returns undefined for other operations.
   */
  async show({ id }: Operation, request: ApiRequest, answer: ApiAnswer): Promise<unknown> {
    const shown = SHOWN_BY[id];
    if (shown === undefined) return undefined;
    const { body } = await (await this.#ready()).call(shown.show, { id: idOf(request, answer) });
    return shown.in === undefined ? body : body?.[shown.in];
  }

  /** Waits for a change to take effect, and deletes the object if the request created one. */
  async settle({ id }: Operation, request: ApiRequest, answer: ApiAnswer): Promise<void> {
    const lab = await this.#ready();
    const remove = DELETED_BY[id];
    if (remove !== undefined) await lab.call(remove, { id: idOf(request, answer) });
    await settle();
    // A gossip key cannot be installed twice, or removed during its installation. The next request
    // therefore gets a fresh lab.
    this.#changes += id === 'GossipKeyInstall' ? CHANGES_MAX : 1;
    this.#stored = await lab.everything();
  }

  note(operation: Operation, about: string, problems: readonly string[]): void {
    for (const problem of problems) {
      this.problems.push(`${operation.id} ${shorten(about, 80)}: ${shorten(problem, 300)}`);
    }
  }

  /** Fails the test if any problem was recorded, and prints the first problems. */
  report(t: Test): void {
    for (const problem of this.problems.slice(0, PROBLEMS_SHOWN)) t.fail(problem, { stack: '' });
    t.equal(this.problems.length, 0, 'all responses are valid');
  }
}

function idOf({ id }: ApiRequest, { body }: ApiAnswer): string {
  return id ?? body?.ID ?? body?.Id ?? body?.Address ?? body?.Name ?? 'none';
}

function shorten(text: string, lengthMax: number): string {
  return text.length <= lengthMax ? text : `${text.slice(0, lengthMax)}…`;
}

/**
 * Checks the rules that apply to every response: no internal error, and a bounded message for each
 * failure.
 */
function answerProblems({ status, body, text, problems }: ApiAnswer): string[] {
  const isRefusal = [501, 503].includes(status);
  return [
    ...problems,
    ...(status >= 500 && !isRefusal ? [`status ${status}: ${text}`] : []),
    ...(status >= 400 && typeof body?.message !== 'string' ? [`no message: ${text}`] : []),
    ...(status >= 400 && text.length > MESSAGE_LENGTH_MAX ? ['the error message is too long'] : []),
  ];
}
