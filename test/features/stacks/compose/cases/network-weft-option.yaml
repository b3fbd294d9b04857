services:
  shop:
    image: example/shop:2
    networks: [edge]
networks:
  edge:
    driver_opts: {weft.host-rech: "true"}
