import type { Test } from 'tap';
import { FakeAgent } from './manager-agent.ts';
import { type Answer, ManagerLab } from './manager-lab.ts';

/** Manager with the simulated agents of its nodes. */
export interface Cluster {
  readonly lab: ManagerLab;
  readonly agents: readonly FakeAgent[];
}

/** Starts a manager and joins `hosts` simulated workers. Test teardown stops the manager. */
export async function cluster(t: Test, hosts: number): Promise<Cluster> {
  const lab = await ManagerLab.start();
  t.teardown(() => lab.stop());
  const agents: FakeAgent[] = [];
  for (let host = 1; host <= hosts; host += 1) {
    agents.push(await FakeAgent.join(lab, `host-${host}`));
  }
  return { lab, agents };
}

/** Returns a service's task count on each host, in a form such as `1 1 1`. */
export async function spread({ lab, agents }: Cluster, service: string): Promise<string> {
  const tasks = await lab.liveTasks(service);
  return agents.map(({ id }) => tasks.filter((task) => task.NodeID === id).length).join(' ');
}

/**
 * Updates fields of a service's spec, using the service's current version.
 *
 * @param query - Additional query parameters, such as `&rollback=previous`.
 */
export async function change(
  lab: ManagerLab,
  service: string,
  fields: object,
  query = '',
): Promise<Answer> {
  const { body } = await lab.get(`/services/${service}`);
  return await lab.post(`/services/${service}/update?version=${body.Version.Index}${query}`, {
    ...body.Spec,
    ...fields,
  });
}

export const replicas = (count: number): object => ({ Mode: { Replicated: { Replicas: count } } });
