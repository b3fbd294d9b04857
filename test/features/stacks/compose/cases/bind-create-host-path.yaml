services:
  shop:
    image: example/shop:2
    volumes:
      - {type: bind, source: /srv/a, target: /a, bind: {create_host_path: true}}
