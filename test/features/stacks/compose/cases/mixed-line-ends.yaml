# A shopservices:
  shop:    image: example/shop:2
    build: .