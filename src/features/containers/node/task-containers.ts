// Swarm's view of a task's container. The engine knows none of weft's tasks, and does not publish
// their ports.

import { parseJson } from '../../../core/json-values.ts';
import type { TaskStatusReport } from '../../../protocol/session-protocol.ts';
import { type Fields, fieldsOf } from './engine-fields.ts';

/** Label of the task containers of weft, and of a Swarm in the engine. */
const TASK_ID_LABEL = 'com.docker.swarm.task.id';
const IS_TASK: ReadonlyMap<unknown, boolean> = new Map([
  ['true', true],
  ['1', true],
  ['false', false],
  ['0', false],
]);
const ANY_ADDRESS = '0.0.0.0';

/**
 * Removes the filter `is-task` from a request for containers, and returns a function that applies
 * it. An invalid filter stays, so that the engine refuses it.
 */
export function takeTaskFilter({ searchParams }: URL): (containers: Fields[]) => Fields[] {
  const { 'is-task': given, ...others } = fieldsOf(parseJson(searchParams.get('filters') ?? ''));
  const [value, ...more] = Array.isArray(given) ? given : Object.keys(fieldsOf(given));
  const isTask = IS_TASK.get(value);
  if (isTask === undefined || more.length > 0) return (containers) => containers;
  searchParams.set('filters', JSON.stringify(others));
  // The limit counts the matches, and implies `all`.
  const limit = Number(searchParams.get('limit'));
  if (limit > 0) {
    searchParams.delete('limit');
    searchParams.set('all', '1');
  }
  return (containers) =>
    containers
      .filter(({ Labels }) => Object.hasOwn(fieldsOf(Labels), TASK_ID_LABEL) === isTask)
      .slice(0, limit > 0 ? limit : undefined);
}

/** Adds a task's host-mode ports to its running container, of a list or of an inspection. */
export function showHostPorts(
  container: Fields,
  { containerId, ports = [] }: TaskStatusReport,
): void {
  if (container.Id !== containerId || ports.length === 0) return;
  const nameOf = (port: unknown, protocol: unknown): string => `${port}/${protocol}`;
  const published = Map.groupBy(ports, ({ targetPort, protocol }) => nameOf(targetPort, protocol));
  if (container.State === 'running') {
    const exposed = Array.isArray(container.Ports) ? container.Ports.map(fieldsOf) : [];
    container.Ports = [
      ...exposed.filter(({ PrivatePort, Type }) => !published.has(nameOf(PrivatePort, Type))),
      ...ports.map(({ targetPort: PrivatePort, publishedPort: PublicPort, protocol: Type }) => ({
        IP: ANY_ADDRESS,
        PrivatePort,
        PublicPort,
        Type,
      })),
    ];
  } else if (fieldsOf(container.State).Running === true) {
    const settings = fieldsOf(container.NetworkSettings);
    const bindings = Array.from(published, ([name, all]) => [
      name,
      all.map(({ publishedPort }) => ({ HostIp: ANY_ADDRESS, HostPort: String(publishedPort) })),
    ]);
    settings.Ports = { ...fieldsOf(settings.Ports), ...Object.fromEntries(bindings) };
  }
}
