version: "3.8"
services:
  binds:
    image: example/app:1
    volumes:
      - /srv/db:/var/lib/db
      - /srv/www/:/var/www/:ro
      - /srv//logs/../log:/log
      - ./site/:/site
      - ../shared:/shared:rw,rslave
      - ~/keys/:/keys:ro,z
      - /srv/cache:/cache:cached
      - /:/host:ro
      - {type: bind, source: ./conf, target: /etc/app/, read_only: true, consistency: cached}
      - {type: bind, source: /mnt, target: /mnt, bind: {propagation: rshared}}
  volumes:
    image: example/app:1
    volumes:
      - /anonymous/
      - plain:/plain
      - named:/named:nocopy
      - outside:/outside
      - nfs:/nfs:ro
      - {type: volume, source: plain, target: /again, volume: {nocopy: true}}
      - {type: tmpfs, target: /run, tmpfs: {size: 1000000}}
      - {type: tmpfs, target: /tmp}
volumes:
  plain:
  named: {name: "data-{{.Task.Slot}}", labels: [team=a, bare]}
  outside: {external: true}
  nfs:
    driver: local
    driver_opts: {type: nfs, o: "addr=192.0.2.4", device: ":/export", retries: 3}
