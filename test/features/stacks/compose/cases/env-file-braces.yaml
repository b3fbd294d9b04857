services:
  shop:
    image: example/shop:2
    env_file: env-file-braces.env
