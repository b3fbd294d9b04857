services:
  shop:
    x-weft-runtime: process
    command: env
    environment: [HTTP_PROXY, A=1]
