x-weft-runtime: process
services:
  shop:
    command: env
    env_file: [env-file-dollar.env]
