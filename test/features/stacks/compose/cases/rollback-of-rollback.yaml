services:
  shop:
    image: example/shop:2
    deploy:
      rollback_config: {failure_action: rollback}
