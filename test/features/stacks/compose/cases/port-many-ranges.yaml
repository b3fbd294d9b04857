services:
  shop:
    image: example/shop:2
    ports:
      - 2001-2600:2001-2600
      - 3001-3600:3001-3600
