version: "3.9"
services:
  shop:
    image: example/shop:2
    command: listen
