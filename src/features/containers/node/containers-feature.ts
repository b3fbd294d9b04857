import type { Feature } from '../../../node/feature.ts';
import { DockerIntegration } from './docker-integration.ts';

/** Containers of this host's Docker Engine. The API is undefined if the agent uses no engine. */
export const CONTAINERS: Feature<DockerIntegration | undefined> = {
  name: 'containers',
  create(node, scope) {
    const { engine } = node.deps;
    if (engine === undefined) return { api: undefined };
    const docker = new DockerIntegration(node, engine, scope);
    return {
      api: docker,
      open: () => docker.open(),
      loadSaved: () => docker.loadSaved(),
      restore: () => docker.restore(),
      start: () => docker.start(),
      defined: () => docker.assignmentsChanged(),
      sessionChanged: () => docker.disk.sessionChanged(),
      leave: () => docker.remove(),
      inNetnsOf: async (id, work) => {
        const directory = docker.discovery?.processDirectory(id);
        return directory === undefined ? undefined : await work(`${directory}/ns/net`);
      },
      describe: (description) => docker.describe(description),
      check: () => docker.check(),
      awaitsFacts: () => docker.awaitsFacts,
      volumes: () => docker.volumes.report,
      engineSpace: () => docker.disk.space(),
      labelled: () => docker.discovery ?? { reports: undefined, status: [], refused() {} },
    };
  },
};
