services:
  shop:
    image: example/shop:2
    extra_hosts:
      - "a b: 192.0.2.7"
      - c=[2001:db8::1]
      - "d:"
