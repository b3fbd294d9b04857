// Findings about addresses, names and versions, which follow from a comparison of the nodes.

import { compareNames } from '../../../core/natural-order.ts';
import { shellCommand } from '../../../core/shell-words.ts';
import type { Survey, SurveyedNode, TestedPath } from './doctor-facts.ts';
import { type Draft, groupsOf, listNames, listWords } from './finding-words.ts';

type NodeDraft = Draft<SurveyedNode>;

/** Finds the nodes whose address is missing, in use by another host, or taken over. */
export function addressFindings(
  nodes: readonly SurveyedNode[],
  paths: readonly TestedPath[],
): NodeDraft[] {
  const claims = Map.groupBy(paths, ({ peer }) => peer.address);
  return groupsOf(nodes, ({ address }) => address).flatMap((holders): NodeDraft[] => {
    const [{ address }] = holders;
    const examined = holders.find(({ examination }) => examination !== undefined);
    const host = examined?.examination?.host;
    const seen = claims.get(address)?.find(({ claimants = [] }) => claimants.length > 1);
    const rivals = host?.rivals ?? seen?.claimants ?? [];
    if (rivals.length > 0) return [duplicateAddress(holders, rivals, host !== undefined)];
    if (examined === undefined) return [];
    if (host?.underlay === undefined) {
      const { localAddress: local } = examined;
      const missing = local ? `local address ${local}` : `advertised address ${address}`;
      const text = `No interface of ${examined.name} has its ${missing}, so other nodes cannot reach it.`;
      const command = 'ip -brief address';
      return [{ severity: 'fault', code: 'address-missing', nodes: [examined], text, command }];
    }
    return holders
      .filter(({ examination }) => examination === undefined)
      .map((stale) => ({
        severity: 'warning',
        code: 'stale-node',
        nodes: [stale],
        text: `Node ${stale.id} is still in the cluster, although ${examined.name} now has its address ${address}.`,
        command: shellCommand(['weft', 'node', 'rm', '--force', stale.id]),
        runOn: [managerOf(nodes)],
      }));
  });
}

/** Describes an address that several hosts on one link use. */
export function duplicateAddress<
  Node extends Pick<SurveyedNode, 'name' | 'address' | 'localAddress'>,
>(holders: readonly [Node, ...Node[]], macs: readonly string[], areOthers: boolean): Draft<Node> {
  const address = holders[0].localAddress ?? holders[0].address;
  const users = areOthers
    ? 'is also in use by the host with MAC'
    : 'is in use by the hosts with MAC';
  return {
    severity: 'fault',
    code: 'duplicate-address',
    nodes: holders,
    text: `The address ${address} of ${listNames(holders)} ${users} ${listWords(macs)}, so packets reach the wrong host.`,
    command: shellCommand(['ip', '-brief', 'address', 'show', 'to', address]),
    runOn: macs.map((mac) => ({ name: `the host with MAC ${mac}` })),
  };
}

/** Finds duplicate host names, machine IDs and endpoint addresses, and differing versions. */
export function identityFindings({ nodes, endpoints }: Survey): NodeDraft[] {
  const live = nodes.filter(({ state, examination }) => state === 'alive' || examination);
  return [
    ...endpointFindings({ nodes, endpoints }),
    ...groupsOf(live, ({ name }) => name)
      .filter((same) => same.length > 1)
      .map(
        (same): NodeDraft => ({
          severity: 'warning',
          code: 'duplicate-name',
          nodes: same,
          text: `The nodes at ${listWords(same.map(({ address }) => address))} share the host name ${same[0].name}, so constraints and DNS cannot tell them apart.`,
          command: 'hostnamectl set-hostname NEW-NAME && systemctl restart weft',
          runOn: same.slice(1).map(({ address }) => ({ name: address })),
        }),
      ),
    ...machineFindings(live),
    ...versionFindings(live),
  ];
}

function endpointFindings({ nodes, endpoints }: Omit<Survey, 'nowMs'>): NodeDraft[] {
  // A new task may get the address of a task that is ending.
  const lasting = endpoints.filter(({ state }) => state !== 'draining');
  const shared = groupsOf(lasting, ({ network, address }) => `${network} ${address}`).filter(
    (same) => same.some(({ task }) => task !== same[0].task),
  );
  // Both addresses of a dual-stack endpoint collide together.
  return groupsOf(shared, (same) => same.map(({ task }) => task).join()).map(([same]) => {
    const [{ network, address }] = same;
    const holders = nodes.filter(({ name }) => same.some(({ node }) => node === name));
    return {
      severity: 'fault',
      code: 'duplicate-endpoint',
      nodes: holders,
      text: `The address ${address} of network ${network} belongs to ${listWords(same.map(({ task, node }) => `${task} on ${node}`))}, so one of them must be restarted.`,
      command: shellCommand(['weft', 'endpoints', '--network', network]),
      runOn: holders.slice(0, 1),
    };
  });
}

function machineFindings(nodes: readonly SurveyedNode[]): NodeDraft[] {
  const machineOf = ({ examination }: SurveyedNode) => examination?.host.machine;
  return (
    groupsOf(nodes.filter(machineOf), (node) => machineOf(node)?.id)
      // Agents that read the very same file run on one machine, which is no clone.
      .map((same) => groupsOf(same, (node) => machineOf(node)?.file))
      .filter((machines) => machines.length > 1)
      .map((machines) => ({
        severity: 'warning',
        code: 'duplicate-machine-id',
        nodes: machines.flat(),
        text: `The hosts ${listNames(machines.flat())} have the same /etc/machine-id, so they can get the same DHCP lease and the same MAC addresses.`,
        command: 'systemd-id128 new > /etc/machine-id && reboot',
        runOn: machines.slice(1).flat(),
      }))
  );
}

function versionFindings(nodes: readonly SurveyedNode[]): NodeDraft[] {
  const versionOf = ({ version = '', isTooOld }: SurveyedNode): string =>
    isTooOld ? `${version} without "weft doctor"` : version;
  const [newest, ...older] = groupsOf(
    nodes.filter(({ version }) => version !== undefined),
    versionOf,
  ).sort(
    ([a], [b]) =>
      Number(a.isTooOld) - Number(b.isTooOld) || compareNames(versionOf(b), versionOf(a)),
  );
  if (newest === undefined || older.length === 0) return [];
  const listed = [...older, newest].map((same) => `${versionOf(same[0])} on ${listNames(same)}`);
  const text = `The nodes run different versions of weft, so some features need an upgrade: ${listed.join('; ')}.`;
  const command = 'weft version';
  return [{ severity: 'warning', code: 'version-skew', nodes: older.flat(), text, command }];
}

/** Returns a node on which the commands of a manager work. */
export function managerOf(nodes: readonly SurveyedNode[]): Pick<SurveyedNode, 'name'> {
  const manager = nodes.find(({ examination }) => examination?.member.managerState === 'reachable');
  return manager ?? { name: 'a manager' };
}
