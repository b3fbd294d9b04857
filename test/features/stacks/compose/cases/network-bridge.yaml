services:
  shop:
    image: example/shop:2
    networks: {edge: {aliases: [store]}}
networks:
  edge:
    external: {name: bridge}
