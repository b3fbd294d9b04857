services:
  shop:
    image: example/shop:2
    secrets: [token]
secrets:
  token:
    driver: vault
