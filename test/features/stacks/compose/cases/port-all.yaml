services:
  shop:
    image: example/shop:2
    ports:
      - 1-65535:1-65535
