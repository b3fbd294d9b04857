import { splitHostPort } from '../core/net/ip.ts';
import { NODE_NOISE_CRYPTO } from '../dataplane/secure/noise-crypto.ts';
import { advertisedAddressOf, machineFacts, systemFacts, type Underlay } from '../io/host-facts.ts';
import { packageVersion } from '../io/package-version.ts';
import { newCertificateRequest } from '../io/pki/node-key.ts';
import { readHostSubnets } from '../io/routing/host-subnets.ts';
import type { HostFacts } from '../manager/api/system-objects.ts';
import type { ChosenAddresses } from '../node/common/swarm-addresses.ts';
import { HOST_DEVICE } from '../node/host-network/host-interface.ts';
import type { NodeSettings } from '../node/node-options.ts';
import { MANAGER_PORT } from '../protocol/manager-port.ts';
import { NODE_FEATURES } from '../protocol/options/version-gates.ts';
import type {
  GenericResource,
  JoinRequest,
  NodeDescription,
} from '../protocol/session-protocol.ts';

/** Settings of this host that do not depend on a cluster. */
export interface HostOptions extends NodeSettings {
  readonly netnsPrefix: string;
  readonly stateDirectory: string;
  readonly runDirectory: string;
  readonly hostname: string;
  /** Address or interface to advertise, unless the init or join request names one. */
  readonly advertiseAddress?: string;
  /** Address on which a manager accepts nodes, unless the init or join request names one. */
  readonly listenAddress: { readonly host: string; readonly port: number };
  readonly gossipPort: number;
  /** UDP port of VXLAN for a new cluster. A joining host uses the cluster's port. */
  readonly dataPathPort: number;
  /** True if a join does not test whether the manager reaches this host. */
  readonly skipsPortTest?: boolean;
  readonly labels: Readonly<Record<string, string>>;
  readonly genericResources: readonly GenericResource[];
}

export interface HostJoinRequest extends Omit<JoinRequest, 'token' | 'availability'> {
  /** Private key of the requested certificate. Must never be sent. */
  readonly key: string;
}

/** Describes this host, with a new certificate key. `encryptionKey` is its private key. */
export async function newJoinRequest(
  options: HostOptions,
  { underlay, listenAddress }: ChosenAddresses,
  encryptionKey: Uint8Array,
): Promise<HostJoinRequest> {
  const { key, request } = await newCertificateRequest();
  return {
    description: {
      ...describeHost(options, encryptionKey, underlay),
      hostSubnets: await readHostSubnets(HOST_DEVICE),
    },
    advertiseAddress: advertisedAddressOf(underlay),
    gossipPort: options.gossipPort,
    managerPort: splitHostPort(listenAddress, MANAGER_PORT).port,
    certificateRequest: request,
    key,
  };
}

/** Describes this host for the managers. Engine and certificate are added later. */
export function describeHost(
  { hostname, labels, genericResources }: HostOptions,
  encryptionKey: Uint8Array,
  underlay?: Underlay,
): NodeDescription {
  const { publicKey } = NODE_NOISE_CRYPTO.keyPair(encryptionKey);
  return {
    ...machineFacts(),
    hostname,
    agentVersion: packageVersion(),
    features: NODE_FEATURES,
    publicKey: Buffer.from(publicKey).toString('base64'),
    labels,
    runtimes: ['process'],
    genericResources,
    ...(underlay?.outerAddress !== undefined && { localAddress: underlay.address }),
  };
}

/** Collects the facts about this host for `docker info` and `docker version`. */
export function hostFacts(options: {
  readonly hostname: string;
  readonly stateDirectory: string;
}): HostFacts {
  const { hostname, stateDirectory } = options;
  return { ...machineFacts(), ...systemFacts(), hostname, stateDirectory };
}
