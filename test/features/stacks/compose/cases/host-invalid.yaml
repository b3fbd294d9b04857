services:
  shop:
    image: example/shop:2
    devices:
      - /dev/fuse
      - ttyUSB0
    shm_size: large
    security_opt: [sandbox=off]
