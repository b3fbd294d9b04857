services:
  shop:
    image: example/shop:2
    healthcheck:
      test: [curl, localhost]
