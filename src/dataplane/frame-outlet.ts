import { Packet, parseFrame } from '../core/net/packet.ts';
import { VNET_HEADER_BYTES } from '../io/linux/tap.ts';
import type { Egress } from './egress.ts';
import type { FrameOutlet } from './flow-refuser.ts';
import { Offload, writePlain } from './offload.ts';
import type { PortWriter } from './port-writer.ts';

/** Returns an outlet that sends at once. A frame needs the headroom of the switch's replies. */
export function makeFrameOutlet(view: DataView, ports: PortWriter, egress: Egress): FrameOutlet {
  const packet = new Packet();
  const noOffload = new Offload();
  return {
    toPort(port, start, bytes) {
      writePlain(view, start - VNET_HEADER_BYTES);
      ports.write(port, start, bytes);
    },
    toPeer(vni, peer, start, bytes) {
      parseFrame(view, start, bytes, packet);
      egress.send(packet, noOffload, vni, peer);
      egress.flush();
    },
  };
}
