services:
  shop:
    image: example/shop:2
    depends_on: [database]
