services:
  shop:
    x-weft-runtime: process
    command: env
    privileged: true
