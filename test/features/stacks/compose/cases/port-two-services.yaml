services:
  shop:
    image: example/shop:2
    ports: ["443:443"]
  cart:
    image: example/cart:2
    ports: ["443:8443"]
