services:
  shop:
    image: example/shop:2
    env_file: [{path: env-file-raw.env, format: raw}]
