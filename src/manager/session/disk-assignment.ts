import type { DiskAssignment } from '../../protocol/disk-protocol.ts';
import { imageKey } from '../../protocol/docker/image-names.ts';
import { BOUNDED_LOGS_LABEL, IMAGE_CLEANUP_LABEL } from '../../protocol/options/cluster-labels.ts';
import { runtimeOf } from '../../protocol/options/runtimes.ts';
import type { ServiceAssignment } from '../../protocol/session-protocol.ts';
import type { ClusterRecord, ServiceRecord } from '../state/records.ts';

export function diskAssignment({ labels, guardsDisks, requested }: ClusterRecord): DiskAssignment {
  const isOn = (label: string): boolean =>
    labels?.[label] === undefined ? guardsDisks === true : labels[label] === 'on';
  const { Name: name = '', Options: options = {} } = requested?.TaskDefaults?.LogDriver ?? {};
  const hasDefault = name !== '' || Object.keys(options).length > 0;
  return {
    removesImages: isOn(IMAGE_CLEANUP_LABEL),
    boundsLogs: isOn(BOUNDED_LOGS_LABEL),
    ...(hasDefault && { logDriver: { name, options } }),
  };
}

/** Lists the images that a service needs now, or after a rollback. */
export function neededImages(service: ServiceRecord): Pick<ServiceAssignment, 'imageKeys'> {
  const keys = [service.spec, service.previous?.spec].flatMap((spec) => {
    const image = spec?.TaskTemplate.ContainerSpec.Image;
    return image && runtimeOf(spec?.Labels) === 'docker' ? imageKey(image) : [];
  });
  return keys.length === 0 ? {} : { imageKeys: [...new Set(keys)] };
}
