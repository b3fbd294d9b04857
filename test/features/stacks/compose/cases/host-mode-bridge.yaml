services:
  shop:
    image: example/shop:2
    network_mode: bridge
