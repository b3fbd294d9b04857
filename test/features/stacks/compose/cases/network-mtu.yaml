services:
  shop:
    image: example/shop:2
    networks: [edge]
networks:
  edge:
    driver: overlay
    driver_opts:
      com.docker.network.driver.mtu: "1350"
