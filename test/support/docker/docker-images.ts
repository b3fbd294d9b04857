import { execFile } from 'node:child_process';
import { mkdtemp, rm } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { promisify } from 'node:util';
import { LEGO_IMAGE } from '../../../src/protocol/options/dns-settings.ts';
import {
  NGINX,
  NGINX_IMAGE,
  NGINX_SETTINGS,
  REDIS,
  REDIS_IMAGE,
  REDIS_SETTINGS,
  SHOP,
  SHOP_IMAGE,
} from './guide-images.ts';
import { HAPROXY, HAPROXY_IMAGE, HAPROXY_SETTINGS } from './haproxy-image.ts';
import {
  POSTGRES,
  POSTGRES_ENTRYPOINT,
  POSTGRES_IMAGE,
  POSTGRES_SETTINGS,
} from './postgres-image.ts';

const run = promisify(execFile);

/**
 * Busybox image with all commands in `/bin`. Its resolver is a static glibc without shared
 * libraries. `serve [PORT]` responds to HTTP requests with the container's host name and the
 * client's address (see {@link readWho}).
 */
export const BUSYBOX_IMAGE = 'weft/busybox';
/** Image with `sh`, glibc, and Debian's iperf3, socat, curl, dig, getent, ping and ip. */
export const TOOLS_IMAGE = 'weft/tools';
/** Image with busybox, and Debian's etcd, redis-server and redis-cli. */
export const STORES_IMAGE = 'weft/stores';

const TAR_BYTES_MAX = 2 ** 28;

/** Source of the `serve` command. Traps SIGTERM, which a shell or httpd would ignore as PID 1. */
const SERVE = `#!/bin/sh
trap 'exit 0' TERM INT
httpd -f -p "\${1:-80}" -h /www &
wait`;
const WHO = `#!/bin/sh
read -r name </proc/sys/kernel/hostname
printf 'Content-Type: text/plain\\r\\n\\r\\n%s %s\\n' "$name" "$REMOTE_ADDR"`;

/**
 * Shell script that creates the files that every image needs: a root user entry, /tmp, and the
 * loader's cache. Libraries keep their paths, which may be outside the loader's default folders.
 */
const PREPARE = `
  set -e
  mkdir -p "$1/bin" "$1/etc" "$1/tmp"
  chmod 1777 "$1/tmp"
  cp /etc/ld.so.cache "$1/etc"
  echo root:x:0:0:root:/:/bin/sh >"$1/etc/passwd"
  echo root:x:0: >"$1/etc/group"`;

/** Shell script that installs busybox, a symlink for each of its commands, and `serve`. */
const BUSYBOX = `
  cp "$(command -v busybox)" "$1/bin/busybox"
  busybox sh -ec 'for name in $(busybox --list); do [ -e "$0/$name" ] || ln -s busybox "$0/$name"; done' "$1/bin"
  mkdir -p "$1/www/cgi-bin"
  printf '%s\\n' "$SERVE" >"$1/bin/serve"
  printf '%s\\n' "$WHO" >"$1/www/cgi-bin/index.cgi"
  chmod 755 "$1/bin/serve" "$1/www/cgi-bin/index.cgi"`;

/** Shell script that copies each tool and its shared libraries into the image. */
const TOOLS = `
  echo 'hosts: files dns' >"$1/etc/nsswitch.conf"
  for name in dash iperf3 socat curl dig getent ping ip cat sleep hostname; do
    cp -L "$(command -v "$name")" "$1/bin/$name"
  done
  cp -L --parents $(ldd "$1"/bin/* | grep -o '[[:space:]]/[^ ]*' | tr -d '[:blank:]' | sort -u) "$1"
  ln -s dash "$1/bin/sh"`;

/** Shell script that adds etcd and Redis, with their shared libraries. */
const STORES = `
  echo 'hosts: files dns' >"$1/etc/nsswitch.conf"
  programs=$(for name in etcd redis-server redis-cli; do command -v "$name"; done)
  cp -L $programs "$1/bin"
  cp -L --parents $(ldd $programs | grep -o '/[^ ]* ' | sort -u) "$1"`;

/** Shell script that adds Debian's lego at the path of the official image, which is not in PATH. */
const LEGO = `
  chmod 755 "$1"
  echo 'hosts: files dns' >"$1/etc/nsswitch.conf"
  cp -L "$(command -v lego)" "$1/lego"
  cp -L --parents $(ldd "$1/lego" | grep -o '/[^ ]* ') "$1"`;

const SCRIPTS: Readonly<Record<string, string>> = {
  [BUSYBOX_IMAGE]: BUSYBOX,
  [TOOLS_IMAGE]: TOOLS,
  [STORES_IMAGE]: BUSYBOX + STORES,
  [POSTGRES_IMAGE]: BUSYBOX + POSTGRES,
  [HAPROXY_IMAGE]: HAPROXY,
  [LEGO_IMAGE]: BUSYBOX + LEGO,
  [NGINX_IMAGE]: BUSYBOX + NGINX,
  [SHOP_IMAGE]: BUSYBOX + SHOP,
  [REDIS_IMAGE]: REDIS,
};

const SETTINGS: Readonly<Record<string, readonly string[]>> = {
  [POSTGRES_IMAGE]: POSTGRES_SETTINGS,
  [HAPROXY_IMAGE]: HAPROXY_SETTINGS,
  [LEGO_IMAGE]: ['ENTRYPOINT ["/lego"]'],
  [NGINX_IMAGE]: NGINX_SETTINGS,
  [SHOP_IMAGE]: NGINX_SETTINGS,
  [REDIS_IMAGE]: REDIS_SETTINGS,
};

/** Returns the Dockerfile instructions of an image, for `docker import --change`. */
export function imageSettings(image: string): readonly string[] {
  return SETTINGS[image] ?? ['CMD ["sh"]'];
}

/**
 * Cache of image archives, because several engines of a test import the same image. BOUNDED by the
 * number of images.
 */
const packed = new Map<string, Promise<Buffer>>();

/**
 * Returns the tar archive of an image for `docker import`.
 *
 * @throws {Error} if a program of the image is not installed
 */
export async function imageFiles(image: string): Promise<Buffer> {
  const known = packed.get(image);
  if (known !== undefined) return await known;
  const files = pack(image);
  packed.set(image, files);
  return await files;
}

/** Response of `serve`: the container's host name and the client's address. */
export interface Who {
  readonly hostname: string;
  readonly client: string;
}

/** Parses a response of `serve`. Converts an IPv4-mapped client address to plain IPv4. */
export function readWho(answer: string): Who {
  const [, hostname, client] = /^(\S+) \[?(?:::ffff:)?([0-9a-f.:]+?)\]?\s*$/.exec(answer) ?? [];
  if (hostname === undefined || client === undefined) {
    throw new Error(`Expected "<hostname> <address>", got ${JSON.stringify(answer)}`);
  }
  return { hostname, client };
}

async function pack(image: string): Promise<Buffer> {
  const script = SCRIPTS[image];
  if (script === undefined) throw new RangeError(`There is no image ${image}`);
  const root = await mkdtemp(join(tmpdir(), 'weft-image-'));
  try {
    const all = `${PREPARE}\n${script}\ntar -C "$1" -c .`;
    const env = { PATH: `${process.env.PATH}:/usr/sbin:/sbin`, SERVE, WHO, POSTGRES_ENTRYPOINT };
    const options = { encoding: 'buffer', maxBuffer: TAR_BYTES_MAX, env } as const;
    return (await run('sh', ['-c', all, 'sh', root], options)).stdout;
  } finally {
    await rm(root, { recursive: true });
  }
}
