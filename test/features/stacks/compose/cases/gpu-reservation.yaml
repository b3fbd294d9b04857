services:
  shop:
    image: example/shop:2
    deploy:
      resources:
        reservations:
          devices: [{capabilities: [gpu], count: 2}]
