services:
  shop:
    image: example/shop:2
    deploy:
      placement:
        preferences:
          - spread: node.labels.zone
          - spread: node.hostname
