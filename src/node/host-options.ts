import { machineFacts } from '../io/host-facts.ts';
import { MANAGER_PORT, splitHostPort } from '../io/manager-client.ts';
import { NODE_NOISE_CRYPTO } from '../io/noise-crypto.ts';
import { packageVersion } from '../io/package-version.ts';
import { newCertificateRequest } from '../io/pki/node-key.ts';
import type {
  GenericResource,
  JoinRequest,
  NodeDescription,
} from '../manager/protocol/session-protocol.ts';
import type { ChosenAddresses } from './common/swarm-addresses.ts';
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

/** What a host says of itself to be let into a cluster. */
export interface HostJoinRequest extends Omit<JoinRequest, 'token' | 'availability'> {
  /** Of the certificate that it asks for: secret, and not to be sent. */
  readonly key: string;
}

/** @param encryptionKey - The private key of the host's encrypted channels. */
export async function newJoinRequest(
  options: HostOptions,
  { underlay, listenAddress }: ChosenAddresses,
  encryptionKey: Uint8Array,
): Promise<HostJoinRequest> {
  const { key, request } = await newCertificateRequest();
  return {
    description: describeHost(options, encryptionKey),
    advertiseAddress: underlay.address,
    gossipPort: options.gossipPort,
    managerPort: splitHostPort(listenAddress, MANAGER_PORT).port,
    certificateRequest: request,
    key,
  };
}

/** What managers know of a host, but for what its engine and its certificate add. */
export function describeHost(
  { hostname, labels, genericResources }: HostOptions,
  encryptionKey: Uint8Array,
): NodeDescription {
  const { publicKey } = NODE_NOISE_CRYPTO.keyPair(encryptionKey);
  return {
    ...machineFacts(),
    hostname,
    agentVersion: packageVersion(),
    publicKey: Buffer.from(publicKey).toString('base64'),
    labels,
    runtimes: ['process'],
    genericResources,
  };
}
