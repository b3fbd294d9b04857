import type { Mount } from './container-spec.ts';

/** Pattern of the file systems whose data is not on the node's disk. */
const DISKLESS_TYPE = /^(?:nfs|cifs|smb|ceph|glusterfs|lustre|davfs|fuse\.|tmpfs)/;
/** Maximum length of a volume's name, which is that of a directory (NAME_MAX). */
export const VOLUME_NAME_MAX = 255;
/** Maximum number of volumes that a task's status names as remote. */
export const REMOTE_VOLUMES_MAX = 64;

export type VolumeDriver = NonNullable<NonNullable<Mount['VolumeOptions']>['DriverConfig']>;
export type NamedVolume = Mount & { readonly Source: string };

export function isNamedVolume(mount: Mount): mount is NamedVolume {
  return mount.Type === 'volume' && Boolean(mount.Source);
}

/** Checks whether a volume's data is on its node's disk. The driver `local` can also mount NFS. */
export function isLocalDriver({ Name, Options }: VolumeDriver = {}): boolean {
  return (Name || 'local') === 'local' && !DISKLESS_TYPE.test(Options?.type ?? '');
}
