import { ipWords, isIpv6, parseIp } from '../../../core/net/ip.ts';
import { PROTO_TCP, PROTO_UDP } from '../../../core/net/packet.ts';
import type { RefusedClient } from '../../../io/nftables/published-port-table.ts';
import { FlowEvent } from '../../../routing-mesh/connections/flow-event.ts';

/** Describes a client that a restricted port has refused, as the data plane describes its refusals. */
export function portRefusalEvent(
  { address, sourcePort, port }: RefusedClient,
  nowMs: number,
): FlowEvent {
  const event = new FlowEvent();
  event.kind = 'refused';
  event.refusal = 'restricted-port';
  event.startMs = nowMs;
  event.timeMs = nowMs;
  event.protocol = port.protocol === 'tcp' ? PROTO_TCP : PROTO_UDP;
  event.client.set(...ipWords(address));
  event.clientPort = sourcePort;
  event.server.set(...ipWords(parseIp((isIpv6(address) && port.vip6) || port.vip)));
  event.serverPort = port.targetPort;
  event.isOrigin = true;
  event.isFromHost = true;
  return event;
}
