import type { Mount } from './container-spec.ts';

/** Pattern of the file systems whose data is not on the node's disk. */
const DISKLESS_TYPE = /^(?:nfs|cifs|smb|ceph|glusterfs|lustre|davfs|fuse\.|tmpfs)/;
/** Maximum length of a volume's name, which is that of a directory (NAME_MAX). */
export const VOLUME_NAME_MAX = 255;
/** Maximum number of volumes that a task's status names as remote. */
export const REMOTE_VOLUMES_MAX = 64;
/** Number of days for which a node keeps a slot's last volume for an image's `VOLUME`. */
export const IMAGE_VOLUME_DAYS = 7;

export type VolumeDriver = NonNullable<NonNullable<Mount['VolumeOptions']>['DriverConfig']>;
export type NamedVolume = Mount & { readonly Source: string };

export function isNamedVolume(mount: Mount): mount is NamedVolume {
  return mount.Type === 'volume' && Boolean(mount.Source);
}

/** Checks whether a volume's data is on its node's disk. The driver `local` can also mount NFS. */
export function isLocalDriver({ Name, Options }: VolumeDriver = {}): boolean {
  return (Name || 'local') === 'local' && !DISKLESS_TYPE.test(Options?.type ?? '');
}

/** Checks whether one of the mounts has a path as its target. */
export function isMounted(mounts: readonly Pick<Mount, 'Target'>[], path: string): boolean {
  const parts = (text = '') => text.split('/').filter((part) => part !== '' && part !== '.');
  return mounts.some(({ Target }) => parts(Target).join('/') === parts(path).join('/'));
}

export function imageVolumeWarning(service: string, path: string): string {
  return `the image of service ${service} has VOLUME ${path}, but no mount has that target: each task starts without its predecessor's data there, and a slot's last data is deleted ${IMAGE_VOLUME_DAYS} days after its container; mount a volume at ${path}`;
}

/** Checks for a mount through which two tasks could write to the same data. */
export function hasWritableMount(mounts: readonly Mount[] = []): boolean {
  return mounts.some(({ Source, ReadOnly }) => Source && !ReadOnly);
}
