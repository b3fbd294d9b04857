services:
  shop:
    image: example/shop:2
    extra_hosts:
      - "scanner:192.0.2.7"
      - forgotten
