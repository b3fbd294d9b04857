services:
  shop:
    image: example/shop:2
    network_mode: host
    ports: ["80:80"]
