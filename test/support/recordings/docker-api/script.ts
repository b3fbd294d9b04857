// Requests in the manner of docker-py's integration tests, for a host that is in no cluster.
import { configs, secrets } from './contents.ts';
import { ingress, networks } from './networks.ts';
import { services, serviceUpdates } from './services.ts';
import { type Answer, ApiSession } from './session.ts';
import { clusterSettings, creation, nodes, recreation } from './swarm.ts';
import { tasks } from './tasks.ts';

/** Chapters in their order. Each chapter starts from the state that the previous one leaves. */
const CHAPTERS = [
  creation,
  nodes,
  networks,
  secrets,
  configs,
  ingress,
  services,
  serviceUpdates,
  tasks,
  clusterSettings,
  recreation,
];

/** Sends all requests to the socket of an engine or an agent, and returns the masked responses. */
export async function runScript(socket: string, apiVersion: string): Promise<readonly Answer[]> {
  const api = new ApiSession(socket, apiVersion);
  for (const chapter of CHAPTERS) await chapter(api);
  return api.answers;
}
