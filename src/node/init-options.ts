import type { InitClusterOptions, InitGossipOptions } from '../manager/objects/init-cluster.ts';
import type { ClusterSpecRequest } from '../manager/spec/cluster-spec.ts';
import type { InitGossip, InitRequest, InitState } from './common/swarm-requests.ts';
import { ETCD_PREFIX } from './manager/cluster-store.ts';
import type { StateSettings } from './manager/manager-files.ts';

const NANOSECONDS_PER_MS = 1e6;

/**
 * What a request says of the cluster that it makes; the rest is the host's to say.
 */
export function clusterInitOptions(
  request: InitRequest,
): Pick<InitClusterOptions, 'addressPools' | 'subnetPrefix' | 'dataPathPort' | 'gossip' | 'spec'> {
  const { SubnetSize, DataPathPort } = request;
  return {
    addressPools: request.DefaultAddrPool ?? [],
    ...(SubnetSize ? { subnetPrefix: SubnetSize } : {}),
    ...(DataPathPort ? { dataPathPort: DataPathPort } : {}),
    gossip: gossipOptions(request.Gossip ?? {}),
    spec: specOf(request),
  };
}

/** `AutoLockManagers` is the same wish as the one in the spec (moby `daemon/cluster/swarm.go`). */
function specOf({ AutoLockManagers, Spec = {} }: InitRequest): ClusterSpecRequest {
  return AutoLockManagers === true
    ? { ...Spec, EncryptionConfig: { AutoLockManagers: true } }
    : Spec;
}

/** Where the cluster's state is to be. */
export function stateSettings(State: InitState = {}): StateSettings {
  if (State.Etcd === undefined)
    return { kind: State.HighlyAvailable === true ? 'members' : 'file' };
  const { Endpoints, Prefix = '', Ca, Certificate, Key, User, Password = '' } = State.Etcd;
  const tls = {
    ...(Ca === undefined ? {} : { ca: Ca }),
    ...(Certificate === undefined ? {} : { cert: Certificate }),
    ...(Key === undefined ? {} : { key: Key }),
  };
  return {
    kind: 'etcd',
    endpoints: Endpoints,
    prefix: Prefix || ETCD_PREFIX,
    ...(Object.keys(tls).length === 0 ? {} : { tls }),
    ...(User === undefined ? {} : { credentials: { user: User, password: Password } }),
  };
}

function gossipOptions(wish: InitGossip): InitGossipOptions {
  return {
    ...(wish.Encryption === undefined ? {} : { encryption: wish.Encryption }),
    ...(wish.Profile === undefined ? {} : { profile: wish.Profile }),
    ...(wish.Compression === undefined ? {} : { compression: wish.Compression }),
    ...(wish.Label === undefined ? {} : { label: wish.Label }),
    ...(wish.Key === undefined ? {} : { key: wish.Key }),
    ...(wish.KeyRotation === undefined
      ? {}
      : { keyRotationMs: Math.ceil(wish.KeyRotation / NANOSECONDS_PER_MS) }),
  };
}
