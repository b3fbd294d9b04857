services:
  shop:
    image: example/shop:2
    ports:
      - {target: 80, published: 1-65535}
