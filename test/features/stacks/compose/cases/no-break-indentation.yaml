services:
  shop:
    image: example/shop:2
    command: listen
