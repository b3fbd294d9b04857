import { BUSYBOX_IMAGE } from '../../docker/docker-images.ts';
import type { ApiObject, ApiSession } from '../docker-api/session.ts';

/** Host of a front end. */
export interface Site {
  readonly name: string;
  readonly address: string;
  /** Socket of the administrator: the engine's in a Swarm, and the agent's under weft. */
  readonly socket: string;
  /** Path that a stack file mounts. */
  readonly engineSocket: string;
  /** Returns the socket that a container has at {@link MOUNTED}, given its first process. */
  readonly mountedBy: (pid: number) => string;
}

export interface Endpoint {
  readonly NetworkID: string;
  readonly IPAddress: string;
}

/** Fields of a container that the front ends read. */
export interface Container {
  readonly Id: string;
  readonly Names: readonly string[];
  readonly State: { readonly Pid: number; readonly Status: string };
  readonly Labels: Readonly<Record<string, string>>;
  readonly Config: { readonly Labels: Readonly<Record<string, string>> };
  readonly HostConfig: { readonly NetworkMode: string };
  readonly NetworkSettings: { readonly Networks: Readonly<Record<string, Endpoint>> };
}

export const MOUNTED = '/docker.sock';
export const SERVICE_NAME = 'com.docker.swarm.service.name';
/** Image and command of every tool. */
export const IMAGE: string = BUSYBOX_IMAGE;
export const COMMAND: readonly string[] = ['serve'];

export function tasksOf(service: string): string {
  return `/tasks?filters={"service":["${service}"],"desired-state":["running"]}`;
}

/** Waits for `count` running tasks of a service whose spec satisfies `isCurrent`. */
export async function runningTasks(
  api: ApiSession,
  service: string,
  count = 1,
  isCurrent: (spec: ApiObject['Spec']) => unknown = () => true,
): Promise<readonly ApiObject[]> {
  const isUp = ({ Status, Spec }: ApiObject) => Status.State === 'running' && isCurrent(Spec);
  return await api.until<ApiObject[]>(
    tasksOf(service),
    (all) => all.length === count && all.every(isUp),
  );
}

export function containerIdOf(task: ApiObject | undefined): string {
  return Object(task?.Status).ContainerStatus.ContainerID;
}

/** Sends the next requests through the socket that a container mounts. */
export async function enter(api: ApiSession, site: Site, container: string): Promise<void> {
  api.socket = site.socket;
  const { State } = await api.prepare<Container>(`GET /containers/${container}/json`);
  if (State.Pid === 0) throw new Error(`${container} does not run: ${JSON.stringify(State)}`);
  api.socket = site.mountedBy(State.Pid);
}

/** Returns the network IDs of a container, by the networks' names. */
export function networksOf({ NetworkSettings }: Container): Record<string, string> {
  const entries = Object.entries(NetworkSettings.Networks);
  return Object.fromEntries(entries.map(([name, { NetworkID }]) => [name, NetworkID]));
}

export function pick(object: object, ...fields: readonly string[]): Record<string, unknown> {
  return Object.fromEntries(fields.map((field) => [field, Object(object)[field]]));
}

export function identityOf(network: object): Record<string, unknown> {
  return pick(network, 'Id', 'Name', 'Scope', 'Driver', 'Ingress', 'Attachable');
}
