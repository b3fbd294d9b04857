services:
  shop:
    image: example/shop:2
    volumes:
      - /srv/shop:/var/lib/shop
