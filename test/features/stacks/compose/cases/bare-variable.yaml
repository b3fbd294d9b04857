services:
  shop:
    image: example/shop:2
    environment: [HTTP_PROXY, A=1]
