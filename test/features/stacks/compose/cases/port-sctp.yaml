services:
  shop:
    image: example/shop:2
    ports: ["3868:3868/sctp"]
