services:
  shop:
    image: example/shop:2
    volumes:
      - /srv/a/:/a/:ro,cached
      - ./site:/site:rslave
