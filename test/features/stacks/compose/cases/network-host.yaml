services:
  shop:
    image: example/shop:2
    networks: [edge]
networks:
  edge:
    external: true
    name: host
