services:
  shop:
    image: example/shop:2
secrets:
  token: {external: true, file: token.txt}
