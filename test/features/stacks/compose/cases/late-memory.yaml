services:
  shop:
    image: example/shop:2
  cart:
    image: example/cart:2
    deploy:
      resources:
        limits:
          cpus: "1"
          memory: 1k
