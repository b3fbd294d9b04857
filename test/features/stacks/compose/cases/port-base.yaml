services:
  shop:
    image: example/shop:2
    ports: ["443:443"]
