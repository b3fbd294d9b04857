services:
  shop:
    image: example/shop:2
    networks: [edge]
networks:
  edge:
    driver_opts:
      com.docker.network.bridge.name: br0
      encrypted: "false"
