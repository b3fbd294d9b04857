services:
  shop:
    image: example/shop:2
    privileged: true
    devices:
      - /dev/ttyUSB0:/dev/meter:rw
      - {source: /dev/fuse}
    gpus: all
    shm_size: 256mb
    security_opt: ["no-new-privileges:true"]
    network_mode: host
    ulimits: {nofile: 4096}
