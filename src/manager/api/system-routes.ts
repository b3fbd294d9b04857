import type { Hono } from 'hono';
import type { SwarmInfo, SystemInfo, SystemVersion } from '../../protocol/docker/docker-api.ts';
import { managerAddress, managersOf } from '../objects/managers.ts';
import { nodeWarnings } from '../objects/node-warnings.ts';
import { isFinished } from '../state/task-states.ts';
import type { ApiContext } from './api-context.ts';
import { answerPing } from './ping.ts';
import { clusterObject, infoObject, versionObject } from './system-objects.ts';
import { API_VERSION, API_VERSION_MIN } from './version-routing.ts';

export function systemRoutes(app: Hono, context: ApiContext): void {
  app.on(['GET', 'HEAD'], '/_ping', (c) => answerPing(c, 'active/manager'));
  app.get('/version', (c) => c.json(versionOf(context)));
  app.get('/info', (c) => c.json(infoOf(context)));
}

function versionOf({ local }: ApiContext): SystemVersion {
  const versions = { weft: local.version, api: API_VERSION, apiMin: API_VERSION_MIN };
  return versionObject(local.host, versions);
}

function infoOf(context: ApiContext): SystemInfo {
  const { state, local, clock } = context;
  const tasks = [...state.tasksOfNode(local.nodeId() ?? '')];
  return infoObject(local.host, {
    version: local.version,
    id: local.nodeId() ?? '',
    tasks: {
      all: tasks.length,
      running: tasks.filter((task) => task.status.state === 'running').length,
      ended: tasks.filter((task) => isFinished(task.status.state)).length,
    },
    swarm: swarmInfo(context),
    eventListeners: context.events.listeners,
    nowMs: clock.epochMs(),
  });
}

function swarmInfo({ state, local }: ApiContext): SwarmInfo {
  const nodes = [...state.all('nodes')];
  const managers = managersOf(state);
  const node = state.find('nodes', local.nodeId() ?? '');
  const warnings = [...(local.warnings?.() ?? []), ...nodeWarnings(state)];
  return {
    NodeID: local.nodeId() ?? '',
    NodeAddr: node?.advertiseAddress ?? '',
    ...(node?.description.localAddress && { LocalAddr: node.description.localAddress }),
    LocalNodeState: 'active',
    ControlAvailable: true,
    Error: '',
    RemoteManagers: managers.map((manager) => ({
      NodeID: manager.id,
      Addr: managerAddress(manager),
    })),
    Nodes: nodes.length,
    Managers: managers.length,
    Cluster: clusterObject(state),
    ...(warnings.length > 0 && { Warnings: warnings.map((text) => `WARNING: ${text}`) }),
  };
}
