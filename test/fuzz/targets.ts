import type { FuzzTarget } from './target.ts';
import * as certificates from './targets/certificates.ts';
import { cniCalls } from './targets/cni.ts';
import * as dns from './targets/dns.ts';
import { flowFile } from './targets/flow-file.ts';
import * as gossip from './targets/gossip.ts';
import { handshakes } from './targets/handshake.ts';
import { linkMessages } from './targets/links.ts';
import * as multicast from './targets/multicast.ts';
import { neighborFrames } from './targets/neighbors.ts';
import { netlinkMessages } from './targets/netlink.ts';
import * as packets from './targets/packets.ts';
import * as serf from './targets/serf.ts';
import * as texts from './targets/texts.ts';
import * as wire from './targets/wire.ts';

/** Fuzz targets for all parsers of untrusted input. Add an entry for every new decoder. */
export const TARGETS: readonly FuzzTarget[] = [
  packets.parse,
  packets.header,
  packets.arp,
  packets.probes,
  packets.offload,
  packets.frames,
  packets.runs,
  multicast.reports,
  multicast.groupFrames,
  multicast.announcedGroups,
  handshakes,
  gossip.packet,
  gossip.member,
  gossip.msgpack,
  wire.lzw,
  wire.sealedPacket,
  wire.stream,
  gossip.endpoints,
  gossip.records,
  serf.message,
  serf.state,
  serf.tags,
  texts.flags,
  texts.service,
  texts.network,
  texts.logFrames,
  texts.files,
  flowFile,
  dns.queries,
  dns.messages,
  dns.upstreams,
  linkMessages,
  netlinkMessages,
  neighborFrames,
  certificates.certificates,
  certificates.certificateRequests,
  cniCalls,
];
