import {
  CAPTURES_MAX,
  type CaptureFilter,
  isPeerCrossing,
} from '../../../dataplane/capture/capture-hooks.ts';
import { DROP_REASONS } from '../../../dataplane/counters.ts';
import { SLOT_OF_OTHERS } from '../../../dataplane/peer-counters.ts';
import { findNamed, type Named, type NamedPort } from '../../../node/common/find-named.ts';
import { LocalApiError } from '../../../node/common/local-api-error.ts';
import type { CaptureRequest } from '../../../protocol/messages/diagnostic-messages.ts';
import { HOST_SCOPE } from '../../../routing-mesh/verdict.ts';
import type { NamedNetwork } from './address-owners.ts';

/** Peer node that a packet capture can filter on. The peer's IP address also works as its name. */
export interface NamedPeer extends Named {
  readonly address: string;
  /** Index in the traffic counters, or {@link SLOT_OF_OTHERS}. */
  readonly slot: number;
}

export interface CaptureNames {
  readonly networks: readonly NamedNetwork[];
  readonly ports: readonly NamedPort[];
  /** Switch port id of the host interface, `weft0`. */
  readonly hostInterfacePortId?: number | undefined;
  readonly peers: readonly NamedPeer[];
}

export interface InterfaceName {
  readonly name: string;
  readonly description: string;
}

/** Counts `weft0` as part of the ingress network. An unknown name throws, with the known ones. */
export function captureFilter(request: CaptureRequest, names: CaptureNames): CaptureFilter {
  const network = findNamed('networks', request.network, names.networks);
  const { snaplen } = request;
  const scopes = network.ingress ? [network.vni, HOST_SCOPE] : [network.vni];
  if (request.task !== undefined && request.peer !== undefined) {
    throw new LocalApiError(400, 'Cannot capture by task and by peer: expected one of them');
  }
  if (request.task !== undefined) {
    const here = names.ports.filter(({ networkId }) => networkId === network.id);
    const noun = `tasks of this node on the network ${network.name}`;
    return { scopes, snaplen, port: findNamed(noun, request.task, here).portId };
  }
  if (request.peer === undefined) return { scopes, snaplen };
  const peer = findNamed('peers', request.peer, names.peers);
  if (peer.slot === SLOT_OF_OTHERS) {
    throw new LocalApiError(
      409,
      `Cannot capture the peer ${peer.name} alone: this node has too many peers to tell them apart`,
    );
  }
  return { scopes, snaplen, peer: peer.slot };
}

/** Names the switch port or peer of a frame, or gives its number if it is gone. */
export function captureInterface(
  crossing: number,
  point: number,
  names: CaptureNames,
): InterfaceName {
  if (isPeerCrossing(crossing)) {
    const peer = names.peers.find(({ slot }) => slot === point);
    if (peer === undefined || point === SLOT_OF_OTHERS) {
      return { name: `peer ${point}`, description: 'another node' };
    }
    return { name: `peer ${peer.name}`, description: `node ${peer.id} at ${peer.address}` };
  }
  if (point === names.hostInterfacePortId) {
    return { name: 'weft0', description: "the host's own interface, with published ports" };
  }
  const port = names.ports.find(({ portId }) => portId === point);
  if (port === undefined) return { name: `port ${point}`, description: 'a task that has ended' };
  const network = names.networks.find(({ id }) => id === port.networkId)?.name ?? port.networkId;
  return { name: port.name, description: `task ${port.id}, ${port.address} on ${network}` };
}

export type RuleNames = (rule: number) => string | undefined;

/** Says why a frame was not forwarded. `drop` is the reason's index plus one, or 0. */
export function verdictText(
  { drop, rule }: { readonly drop: number; readonly rule: number },
  ruleName: RuleNames,
): string | undefined {
  if (rule !== 0) return `refused by rule ${ruleName(rule) ?? `number ${rule}`}`;
  return drop === 0 ? undefined : `dropped: ${DROP_REASONS[drop - 1] ?? drop}`;
}

export function tooManyCaptures(): LocalApiError {
  return new LocalApiError(
    409,
    `Cannot start a capture: ${CAPTURES_MAX} captures are already running on this node, stop one first`,
  );
}
