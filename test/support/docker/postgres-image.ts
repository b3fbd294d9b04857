/**
 * Image with busybox and Debian's PostgreSQL, which starts like the official image. It reads
 * `POSTGRES_PASSWORD`, `POSTGRES_PASSWORD_FILE`, `POSTGRES_USER` and `POSTGRES_DB`, and has its data
 * in `/var/lib/postgresql/data`. Pass it in an engine's `images`.
 */
export const POSTGRES_IMAGE = 'postgres';

export const POSTGRES_SETTINGS = [
  'ENTRYPOINT ["docker-entrypoint.sh"]',
  'CMD ["postgres"]',
  'ENV PATH=/usr/local/bin:/bin PGDATA=/var/lib/postgresql/data',
];

export const POSTGRES_ENTRYPOINT = `#!/bin/sh
set -e
[ "$1" = postgres ] || exec "$@"
[ -z "$POSTGRES_PASSWORD_FILE" ] || POSTGRES_PASSWORD=$(cat "$POSTGRES_PASSWORD_FILE")
user=\${POSTGRES_USER:-postgres}
database=\${POSTGRES_DB:-$user}
as_postgres='/usr/local/bin/setpriv --reuid 999 --regid 999 --clear-groups'
mkdir -p "$PGDATA"
chown postgres:postgres "$PGDATA"
chmod 700 "$PGDATA"
if [ ! -s "$PGDATA/PG_VERSION" ]; then
  if [ -z "$POSTGRES_PASSWORD" ]; then
    echo 'Error: Database is uninitialized and superuser password is not specified.' >&2
    exit 1
  fi
  printf '%s\\n' "$POSTGRES_PASSWORD" >/tmp/password
  $as_postgres initdb --username "$user" --pwfile /tmp/password --encoding UTF8 --auth trust --no-sync
  rm /tmp/password
  echo 'host all all all scram-sha-256' >>"$PGDATA/pg_hba.conf"
  echo "listen_addresses = '*'" >>"$PGDATA/postgresql.conf"
  [ "$database" = postgres ] ||
    echo "CREATE DATABASE \\"$database\\"" | $as_postgres postgres --single -F postgres >/dev/null
fi
# The official image has the stop signal SIGINT, which "docker import" cannot set.
$as_postgres "$@" &
trap 'kill -INT $!; wait $!; exit' TERM INT
wait $!`;

/** Shell script that adds PostgreSQL to an image. The programs find their files by their own paths. */
export const POSTGRES = `
  home=$(ls -d /usr/lib/postgresql/* | tail -n 1)
  programs="$(command -v setpriv) $(printf "$home/bin/%s " postgres initdb psql pg_dump pg_isready)"
  files="$programs $home/lib/plpgsql.so $home/lib/dict_snowball.so /usr/share/zoneinfo/UTC"
  cp -L --parents $files $(ldd $programs | grep -o '/[^ ]* ' | sort -u) "$1"
  share=/usr/share/postgresql/$(basename "$home")
  tar -c -h --exclude man --exclude '*_*--*.sql' -C / "\${share#/}" | tar -x -C "$1"
  mkdir -p "$1/usr/local/bin" "$1/var/lib/postgresql/data" "$1/var/run/postgresql"
  chmod 755 "$1"
  chmod 1777 "$1/var/run/postgresql"
  ln -s $programs "$1/usr/local/bin"
  printf '%s\\n' "$POSTGRES_ENTRYPOINT" >"$1/usr/local/bin/docker-entrypoint.sh"
  chmod 755 "$1/usr/local/bin/docker-entrypoint.sh"
  echo postgres:x:999:999::/var/lib/postgresql:/bin/sh >>"$1/etc/passwd"
  echo postgres:x:999: >>"$1/etc/group"
  echo 'hosts: files dns' >"$1/etc/nsswitch.conf"`;
