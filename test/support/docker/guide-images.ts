// Stand-ins for the images that the guides name, with Debian's programs. Pass them in an engine's
// `images`. They have no command that the official images lack, except busybox's `serve`.

/** Image with busybox, curl and nginx, which answers with its host name, the client and the path. */
export const NGINX_IMAGE = 'nginx:alpine';
/** Image of an application that answers in the same way, on port 3000. */
export const SHOP_IMAGE = 'shop:1';
/** Image with Redis and a few of Debian's commands. Like the official one, it has a `VOLUME`. */
export const REDIS_IMAGE = 'redis:7';

export const NGINX_SETTINGS = ['CMD ["nginx", "-g", "daemon off;"]'];
export const REDIS_SETTINGS = [
  'CMD ["redis-server", "--protected-mode", "no"]',
  'VOLUME /data',
  'WORKDIR /data',
];

/** Returns a shell script that copies programs and their shared libraries into an image. */
function withPrograms(names: string): string {
  return `
  echo 'hosts: files dns' >"$1/etc/nsswitch.conf"
  programs=$(for name in ${names}; do command -v "$name"; done)
  cp -L $programs "$1/bin"
  cp -L --parents $(ldd $programs | grep -o '/[^ ]* ' | sort -u) "$1"`;
}

function withNginx(port: number): string {
  return `${withPrograms('nginx')}
  mkdir -p "$1/etc/nginx" "$1/var/lib/nginx" "$1/run"
  echo 'user root; error_log stderr notice; events {}
    http {
      access_log /dev/stdout;
      server { listen ${port}; return 200 "$hostname $remote_addr $request_uri\\n"; }
    }' >"$1/etc/nginx/nginx.conf"`;
}

export const NGINX = withNginx(80) + withPrograms('curl printenv');
export const SHOP = withNginx(3000);
export const REDIS = `${withPrograms('dash cat sleep tar redis-server redis-cli')}
  ln -s dash "$1/bin/sh"`;
