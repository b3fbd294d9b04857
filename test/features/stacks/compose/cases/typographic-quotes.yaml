services:
  shop:
    image: example/shop:2
    ports:
      - “80:80”
