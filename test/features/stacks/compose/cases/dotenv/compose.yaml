services:
  shop:
    image: example/shop:${TAG}
    environment: ["PASSWORD=${PASSWORD}"]
