services:
  shop:
    image: example/shop:2
    ports:
      - "0:80"
      - {target: 53, published: 53, protocol: UDP, mode: Host}
