services:
  shop:
    image: example/shop:${TAG}
