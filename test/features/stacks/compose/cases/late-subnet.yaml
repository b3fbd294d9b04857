services:
  shop:
    image: example/shop:2
    networks: [edge]
networks:
  edge:
    ipam:
      config:
        - subnet: 10.9.0.0
