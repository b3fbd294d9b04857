services:
  shop:
    image: example/Shop
