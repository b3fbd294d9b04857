import type { Chapter } from '../../docker/docker-cli.ts';
import { refused, step } from './step.ts';

const ROLES = "node ls --format '{{.Hostname}} {{.Status}} {{.Availability}} {{.ManagerStatus}}'";

/** Chapter on nodes: lists, labels, availability, roles, leaving and rejoining. */
export const NODES: Chapter = {
  name: 'nodes',
  steps: [
    step('node ls'),
    step('node ls -q'),
    step(ROLES),
    step("node ls --format '{{json .}}' --filter name=host2"),
    step("node ls --filter role=worker --format '{{.Hostname}}'"),
    step("node ls --filter name=host2 --format '{{.Hostname}}'"),
    step("node ls --filter membership=accepted --format '{{.Hostname}}'"),
    step("node ls --filter membership=pending --format '{{.Hostname}}'"),
    step('node ls --filter nosuch=1'),
    step('node ls --filter role=boss'),
    step("node inspect host2 --format '{{.ID}}'", { keep: { nodetwo: /(\S+)/ } }),
    step(
      "node inspect {nodetwo} --format '{{.Spec.Role}} {{.Spec.Availability}} {{.Status.State}} {{.Status.Addr}} {{.Description.Hostname}} {{.Description.Platform.OS}}'",
    ),
    step(
      "node inspect self --format '{{.ManagerStatus.Leader}} {{.ManagerStatus.Reachability}} {{.ManagerStatus.Addr}}'",
    ),
    step('node inspect host2'),
    step('node inspect --pretty host2', {
      // weft and Docker list different plugins.
      masks: { patterns: [[/^Plugins:\n(?: .*\n)+/gm, 'Plugins: <PLUGINS>\n']] },
    }),
    step("node inspect host2 nosuch --format '{{.Description.Hostname}}'"),
    step('node update --label-add rack=1 --label-add ssd host2'),
    step("node inspect host2 --format '{{json .Spec}}'"),
    step("node ls --filter node.label=rack=1 --format '{{.Hostname}}'"),
    step("node ls --filter node.label=rack=2 --format '{{.Hostname}}'"),
    step('node update --label-rm ssd --label-rm rack host2'),
    step('node update --label-rm nosuch host2'),
    step('node update --availability pause host2'),
    step(ROLES),
    step('node update --availability drain host2'),
    step('node update --availability active host2'),
    step('node update --availability lazy host2'),
    step('node update --role boss host2'),
    step('node update --label-add a=b nosuch'),
    step('node ps'),
    step('node ps host2 nosuch'),
    step('node rm host2'),
    step('node rm nosuch'),
    step('node demote host1'),
    step('node demote host2'),
    step('node promote host2', {
      weft: refused(
        'The cluster cannot have a second manager yet: its state is in a file of the first one. "weft store migrate --ha" there moves it to etcd while everything runs',
      ),
    }),
    step(ROLES, {
      until: /host2 Ready Active Reachable/,
      weft: {
        reason: 'weft refused to promote the node',
        exitCode: 0,
        stdout: '<NODE-1> Ready Active Leader\n<NODE-2> Ready Active\n<NODE-3> Ready Active',
      },
    }),
    step('node demote host2', {
      weft: {
        reason: 'weft refused to promote the node',
        exitCode: 0,
        stdout: 'Node <ID> is already a worker.',
      },
    }),
    step(ROLES, { until: /host2 Ready Active\s*$/m }),
    step('swarm leave', { on: 3 }),
    step(ROLES, { until: /host3 Down/ }),
    step("node inspect host3 --format '{{.ID}} {{.Status.State}} {{.Status.Message}}'", {
      weft: {
        reason: 'a leaving node notifies the manager, so no heartbeat fails',
        exitCode: 0,
        stdout: '<ID> down node left the cluster',
      },
    }),
    step('node rm host3'),
    step(ROLES),
    step('swarm join --token {worker} {address1}:2377', { on: 3 }),
    step(ROLES, { until: /host3 Ready/ }),
  ],
};
