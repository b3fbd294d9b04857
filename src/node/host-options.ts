import type { GenericResource } from '../manager/protocol/session-protocol.ts';
import type { NamesOptions } from './names/names.ts';

/** Set-up of this host that does not depend on a cluster. */
export interface HostOptions {
  readonly stateDirectory: string;
  readonly runDirectory: string;
  readonly hostname: string;
  /** Address or interface to advertise unless a request says otherwise. */
  readonly advertiseAddress?: string;
  /** Where a manager of this host takes sessions unless a request says otherwise. */
  readonly listenAddress: { readonly host: string; readonly port: number };
  readonly gossipPort: number;
  /** UDP port of VXLAN in a cluster that this host creates; one that it joins has its own. */
  readonly dataPathPort: number;
  readonly packetThreads: number;
  /** False if UDP is never segmented or joined by the kernel. */
  readonly udpSegmentation: boolean;
  readonly netnsPrefix: string;
  /** What the node says about itself. */
  readonly labels: Readonly<Record<string, string>>;
  readonly genericResources: readonly GenericResource[];
  /** Absent: the node answers for no names. */
  readonly dns?: NamesOptions;
}
