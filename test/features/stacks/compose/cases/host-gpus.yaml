services:
  shop:
    image: example/shop:2
    gpus:
      - {driver: nvidia, device_ids: ["0", "1"], capabilities: [gpu, compute], options: [a=b]}
